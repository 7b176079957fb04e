//! Java's regular expressions in `ssl.principal.mapping.rules`, compared with Kafka's class in a JVM.

use std::process::Command;

use millrace_security::tls::PrincipalMapper;
use millrace_tests::{Pki, paths};

use super::clients::JAVA;

const NAMES: &str = r#"
import java.nio.file.*;
public class Names {
    public static void main(String[] arguments) throws Exception {
        for (String rules : Files.readAllLines(Path.of("rules"))) {
            var mapper = org.apache.kafka.common.security.ssl.SslPrincipalMapper.fromRules(rules);
            for (String subject : Files.readAllLines(Path.of("subjects"))) System.out.println(mapper.getName(subject));
        }
    }
}"#;

/// The patterns, separated by white space.
const PATTERNS: &str = r"
    [\w-.] [\w-z] [\d-a-c] [.-\x39] [a-] [-a] [a-[0-3]] []a] [^]a] [a&b] [+--] [a~~b] [[:alpha:]] [^a[b-d]]
    [a-z&&[^aeiou]] [\w&&[^\d]&&[^_]] [^a-f&&c-z] [a-c&&b-d[x]] [\Q^]-\E] [\p{Digit}-a] [^\W\d] [\P{Alpha}]
    \p{Alnum} \p{Alpha} \p{ASCII} \p{Blank} \p{Cntrl} \p{Digit} \p{Graph} \p{Lower} \p{Print} \p{Punct} \p{Space}
    \p{Upper} \p{XDigit} \P{Alnum} \w \W \d \D \s \S \h \H \v \V \R . .{2} .{2,3}? \w{2,} [^,] ü+ 名前? 😀 ] }
    \Qa.b\E \Q.\E+ \Q\w\E \\Q \< \> \- \ü \0141 \075 \x41 \x{1F600} \u00fc \ud83d\ude00 \t \cI ^. .$ \A. .\z .\Z
    (?i)k (?i)ü (?i)[^a-c] (?i)[X-b] (?i)\p{Lower} (?i)\P{Upper} (?iu)ü (?iu)[à-ÿ] (?iu)k (?iu)i (?i:c)n c(?i)n|a
    ((?i)c)N (?i)(?-i)a (?U)\w+ (?U)\d (?U)\S+ (?s). (?d). (?m)^. (?<word>\w+)= x*y
    \w++ \w++= [^,]*+, .{2}+ \p{L} \P{L} \pN \p{Lu} (?i)\p{Lu} [\p{Ll}\p{Nd}] \p{P} \p{Sc} \p{Z} \p{Cc}";

const SUBJECTS: [&str; 6] = [
    "CN=app-1.example_x,OU=a.b,O=Kk",
    "CN=Jürgen Ü,L=名前😀٣",
    "cn=\u{212a}ıİ\u{a0}\u{2028}\u{85}\t\x0b\x01x",
    r##"!"#$%&'()*+,-./09:;<=>?@AFGXZ[\]^_`abcdefghlpz{|}~"##,
    r"\w\Q",
    "",
];

#[test]
fn patterns_mean_what_they_mean_in_java() {
    let libs = paths::kafka_libs().filter(|_| Command::new("javac").arg("-version").output().is_ok());
    let Some(libs) = libs else {
        return paths::missing_tool("Kafka and javac");
    };
    // The second alternative makes each rule match, so that the name shows every match of the first one.
    let marks = |pattern| format!("RULE:({pattern})|(?s:.)+?/<$1>/,DEFAULT");
    let mut rules: Vec<_> = PATTERNS.split_whitespace().map(marks).collect();
    rules.extend(
        [
            r"RULE:^CN=([\w-.]+),.*$/$1/L,DEFAULT",
            r"RULE:(?x) ^CN = ( [a-z 0-9 \-]+ ) \b .* # the name/$1/U,DEFAULT",
            r"RULE:.*\Q,O=Kk/unclosed/,DEFAULT",
            r"RULE:[^😀]*/<$0>/,DEFAULT",
            r"RULE:^CN=(\p{Alpha}+)(,?[^,]*)*$/$1/,DEFAULT",
        ]
        .map(str::to_owned),
    );
    let pki = Pki::default();
    pki.write("rules", &(rules.join("\n") + "\n"));
    pki.write("subjects", &(SUBJECTS.join("\n") + "\n"));
    pki.write("Names.java", NAMES);
    let names = pki.run(&format!("{JAVA} -Dstdout.encoding=UTF-8 -cp '{}/*' Names.java", libs.display()));
    let mut names = names.lines();
    for rule in rules {
        let mapper = PrincipalMapper::parse(&rule).unwrap();
        for subject in SUBJECTS {
            // Anchors at line breaks have no translation, so these clients are refused.
            let is_refused = rule.contains("(?m)") && (subject.is_empty() || subject.contains('\u{85}'));
            let expected = (!is_refused).then_some(names.next().unwrap());
            assert_eq!(mapper.name(subject).as_deref(), expected, "{rule} for {subject}");
        }
    }
}
