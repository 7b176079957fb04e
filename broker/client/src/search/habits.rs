//! Conditions as people write them for jq, JSONPath, SQL, Django and grep. A valid condition never changes its meaning, because
//! records can have any text; it only gets a doubt.

use std::sync::LazyLock;

use regex::RegexSet;

use super::LocalTime;
use super::field::FieldTest;

/// What has no translation: a pattern for the description of a condition, and the advice. The first match counts.
const ADVICE: [(&str, &str); 16] = [
    (r#"(?i)^field [^=<>]+[=<>]+ ?(?:"[^"]*"|[^" ]+) (?:and|or|&&|\|\|) [^ =<>]+ ?!?[=<>]"#, ONE_FIELD),
    (r"(?i)^field [^=<>]+[=<>]+[a-z0-9_.-]+[,&] ?[a-z_.]+!?[=<>]", ONE_FIELD),
    (r"(?i)^field [^=<>]+(?: (?:in ?\(|between )|__(?:in|range) ?=)", ONE_FIELD),
    (
        r"(?i)^field [^=<>]+(?: is (?:not )?null|__isnull ?=)",
        "write note=null or note!=null; a record without the field matches neither",
    ),
    (r"^field [^=<>]+__(?:i?(?:contains|startswith|endswith|regex)|iexact) ?=", WHOLE_TEXT),
    (r"(?i)^field [^=<>]+(?: i?like |~=|=~[^/]|\| ?(?:test|contains|startswith)\()", WHOLE_TEXT),
    (r#"^(?:key |(?:field|header) [^=]+=)(?:[^"/ *]+\*|\*[^/ ]+|%.+%)$"#, WHOLE_TEXT),
    (r"^field [^=<>]*\[-?[0-9]+\]", "leave out the index, as in items.sku=7, which looks into all elements"),
    (r"^field [^=<>]+->", "write the path as names with dots, such as items.sku=7"),
    (r"^field [^=<>]+=[<>] ?-?[0-9]", "the operators are >= and <="),
    (r"^field [^=<>]+[<>]=? ?-?[0-9.]+,[0-9.,]+$", "write a number without commas, as in 1234.5"),
    (
        r"(?i)^field [^=<>]+[<>]=? ?'?(?:[0-9]{1,2}[./][0-9]{1,2}[./][0-9]{4}|(?:now|today|yesterday)(?:$|[-( ]))",
        "only times such as 2026-01-31T12:00Z are compared as times",
    ),
    (r"^header [^=:]+:[^=]+$", "it is the name of a header; for a value, write NAME=VALUE"),
    (r"^(?:key |contains |header [^=]+=)b?'.*'$", "leave out the quotes, unless the record has them"),
    (r"^key (?:null|NULL|None)$", "no text matches a record without a key"),
    (
        r"^contains (?:\^.|%.+%$|\*[^*]+\*$|.*(?:\.\*|\\\||\\[dws][+*])|[A-Za-z]+(?:\|[A-Za-z]+)+$)",
        "it is no pattern or regular expression",
    ),
];
const ONE_FIELD: &str = "a condition compares one field with one value";
const WHOLE_TEXT: &str = "the whole text is compared; to find a part, search for text anywhere (--contains)";

static ADVICE_PATTERNS: LazyLock<Option<RegexSet>> =
    LazyLock::new(|| RegexSet::new(ADVICE.map(|(pattern, _)| pattern)).ok());

pub(super) fn advice(description: &str) -> Option<&'static str> {
    let index = ADVICE_PATTERNS.as_ref()?.matches(description).into_iter().next()?;
    Some(ADVICE[index].1)
}

/// One comparison of jq, JSONPath, SQL or Python as `PATH=VALUE`.
pub(super) fn translate(text: &str) -> Option<String> {
    let text = text.trim();
    let text = text.strip_prefix("select(").and_then(|rest| rest.strip_suffix(')')).unwrap_or(text);
    let parts = captures!(
        r#"^(?i:where +)?(?:[$@]?\.)?((?:[^ =<>!~|?*+`'"()\[\]]|\[\*?\])+) *(={1,3}|!==?|<>|[<>]=?) *("(?:[^"\\]|\\.)*"|'(?:[^']|'')*'|[^ =<>!~|&;,.'"()][^ =<>|&;,'"()]*)$"#,
        text
    )?;
    let [path, operator, value] = parts.extract::<3>().1;

    let path = path.replace("[]", "").replace("[*]", "");
    let operator = match operator {
        "==" | "===" => "=",
        "<>" | "!==" => "!=",
        other => other,
    };
    let value = match value
        .strip_prefix('\'')
        .and_then(|rest| rest.strip_suffix('\''))
        .map(|text| text.replace("''", "'"))
    {
        // SQL also quotes numbers and times.
        Some(text) if text.trim_start_matches('-').starts_with(|first: char| first.is_ascii_digit()) => text,
        Some(text) => serde_json::Value::from(text).to_string(),
        None if value == "None" => "null".to_owned(),
        None if ["True", "TRUE", "False", "FALSE", "NULL"].contains(&value) => value.to_ascii_lowercase(),
        None => value.to_owned(),
    };
    // After < and >, an equals sign in the value would be taken as the operator.
    (operator.contains('=') || !value.contains('=')).then(|| format!("{path}{operator}{value}"))
}

/// `customer__id__gte=7` as `customer.id>=7`. Names such as `__typename` and Salesforce's `amount__c` are no lookups.
fn without_lookups(text: &str) -> Option<String> {
    let [path, last, value] =
        captures!(r"^([a-z][a-z0-9_.]*)__([a-z][a-z0-9_]+)=(.*)$", text)?.extract::<3>().1;
    let path = path.replace("__", ".");
    let lookups = [("exact", "="), ("gt", ">"), ("gte", ">="), ("lt", "<"), ("lte", "<=")];
    Some(match lookups.into_iter().find(|(name, _)| *name == last) {
        Some((_, operator)) => format!("{path}{operator}{value}"),
        None => format!("{path}.{last}={value}"),
    })
}

pub(super) fn doubt(description: &str, local: &LocalTime) -> Option<String> {
    let (kind, text) = description.split_once(' ')?;
    // A field that is not valid as it is has been translated without its spaces.
    if text != text.trim() && (kind != "field" || FieldTest::parse(text).is_ok()) {
        let place = if text == text.trim_end() { "start" } else { "end" };
        return Some(format!("{kind} \"{text}\" is taken literally, with the space at its {place}"));
    }
    if let Some(advice) = advice(description) {
        return Some(format!("{description} is taken literally: {advice}"));
    }

    let text = description.strip_prefix("field ")?;
    let is_translated = FieldTest::parse(text).is_err();
    let is_jq = text.starts_with('.') || text.starts_with("select(");
    let translated = translate(text).unwrap_or_else(|| text.to_owned());
    let used = if is_translated { translated.as_str() } else { text };
    let meant = without_lookups(&translated).filter(|_| !is_jq).unwrap_or_else(|| translated.clone());
    if meant != used {
        return Some(format!("{description} is taken literally; did you mean {meant}?"));
    }
    if !is_translated && captures!(r"^[^=]+=[=']", text).is_some() {
        return Some(format!("{description} is taken literally: all text after the first = is the value"));
    }
    if is_jq && used.contains("!=") != used.ends_with("=null") {
        return Some(format!("{description} leaves out the records without this field, unlike jq"));
    }

    let time = used.rsplit_once(['=', '<', '>'])?.1.trim_matches('"');
    (time.contains(':') && local.depends_on_zone(time))
        .then(|| format!("{time} is compared as the records write their times, often in UTC; for a local time, add its offset"))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use jiff::tz::TimeZone;

    use super::super::{Condition, Filter, LocalTime};

    const RECORD: &str = r#"{"id": 7, "name": "O'Neil", "größe": 1.5, "ok": true, "items": [{"sku": 1}], "a__id": 2, "sum": "=5"}"#;

    fn condition(description: &str) -> Result<Condition, String> {
        match description.split_once(' ').unwrap() {
            ("key", text) => Condition::key(text),
            ("header", text) => Condition::header(text),
            ("contains", text) => Condition::contains(text),
            (_, text) => Condition::field(text),
        }
    }

    fn doubt(description: &str) -> Option<String> {
        condition(description).unwrap().doubt(&LocalTime::new(Timestamp::now(), Ok(TimeZone::UTC)))
    }

    fn selects(field: &str) -> bool {
        let filter = Filter { conditions: vec![Condition::field(field).unwrap()], ..Filter::default() };
        let keys: [&[u8]; 0] = [];
        filter.matches(0, &keys, &[RECORD.as_bytes()], &std::iter::empty())
    }

    #[test]
    fn a_comparison_of_another_language_is_understood() {
        for (is_match, fields) in [
            (
                true,
                r#".id==7;@.id == 7;select(.name == "O'Neil");.items[].sku == 1;$.items[*].sku=1;.a__id=2"#,
            ),
            (true, "id = '7';WHERE name = 'O''Neil';id<>5;id!==5;größe >= 1.5;ok == True;id < '10'"),
            (false, r#".id == "7";id <> 7;größe > 1.5;ok = FALSE;ok = 'true'"#),
        ] {
            for field in fields.split(';') {
                assert_eq!(selects(field), is_match, "{field}");
                assert_eq!(doubt(&format!("field {field}")), None);
            }
        }
    }

    #[test]
    fn a_valid_condition_keeps_its_meaning_and_gets_a_doubt() {
        assert!(selects("sum==5") && selects("a__id=2") && !selects("id==7") && !selects("id__gte=7"));
        for (hint, descriptions) in [
            ("mean id=7?", "field id==7;field id= 7;field select(.id==7);field id__exact=7"),
            ("mean customer.id>=7?", "field customer__id__gte=7;field customer__id__gte = 7"),
            ("mean name=\"Ada\"?", "field name='Ada'"),
            ("mean note=null?", "field note=None"),
            ("after the first =", "field name==Ada Lovelace"),
            ("one field", "field a=1 AND b=2;field a>1 or b<2;field a=1,b=2;field a__in=1,2"),
            ("whole text", "field a__icontains=x;field a=%x%;field a=~x;key user-*"),
            (">= and <=", "field id=>5"),
            ("with dots", "field data->>'id'=7"),
            ("without commas", "field price>19,90"),
            ("compared as times", "field at>=31.01.2026;field at < '1/31/2026';field at>now-1h"),
            ("unlike jq", "field .id != 7;field .note == null"),
            ("NAME=VALUE", "header trace:abc"),
            ("quotes", "key b'k1'"),
            ("without a key", "key null"),
            ("space at its end", "key o-17 ;contains o-17\u{a0};field id=o-17 ;header id=o-17\t"),
            ("space at its start", "key  o-17"),
            ("no pattern", "contains error|warn;contains time.*out;contains %x%"),
        ] {
            for description in descriptions.split(';') {
                assert!(
                    doubt(description).is_some_and(|doubt| doubt.contains(hint)),
                    "{description}: {:?}",
                    doubt(description)
                );
            }
        }
    }

    #[test]
    fn ordinary_conditions_get_no_doubt() {
        let fields = r#"id>=7;title=War and Peace;url=/a?x=1&y=2;token=YQ==;html=<b>;__typename=A;amount__c=1;ok="True";note=;rate=5%;day=31.01.2026;version>1.2.3;at>2026-01-31 12:00;first name=Ada;dn=cn=a,dc=b;path=~/a;.note != null;级别=错误"#;
        for field in fields.split(';') {
            assert_eq!(doubt(&format!("field {field}")), None);
        }
        for description in
            ["key user:7", "header url=http://a", "header accept=*/*", "contains 50%", "contains a.b (c)"]
        {
            assert_eq!(doubt(description), None);
        }
    }

    #[test]
    fn what_has_no_translation_is_refused() {
        for (hint, fields) in [
            ("one field", r#"a = 1 AND b = 2;.a == "x" or .b == "y";id IN (1, 2)"#),
            ("whole text", r#"name LIKE 'A%';.name | test("A")"#),
            ("note=null", "note IS NULL"),
            ("leave out the index", ".items[0].sku == 1"),
            ("with dots", ".a == .b;.items|length == 1;$..id=1"),
        ] {
            for field in fields.split(';') {
                assert!(Condition::field(field).is_err_and(|error| error.contains(hint)), "{field}");
            }
        }
    }
}
