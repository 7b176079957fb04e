//! Parses Protobuf text, following the language specifications of proto2, proto3 and editions.

use super::features::{Features, Syntax};
use super::lexer::{Lexer, integer, plain_number};
use super::{
    Constant, DEPTH_MAX, Enum, FIELD_NUMBER_MAX, Field, File, Kind, Label, Message, Method, Options, Range,
    Reserved, SCALARS, Service, VISIBILITIES, entry_name,
};
use crate::limits::{Checked, NAME_BYTES_MAX, TEXT_BYTES_MAX, is_identifier};

pub(super) const NO_GROUPS: &str =
    "groups are not supported; use a nested message, or an edition with features.message_encoding";

pub(super) fn parse(text: &str) -> Checked<File> {
    let mut parser = Parser { lexer: Lexer::new(text), syntax: Syntax::Proto2, depth: 0, listed_bytes: 0 };
    parser.lexer.advance()?;
    parser.file()
}

/// Whether this is a name of a type or package, perhaps with dots.
pub(super) fn is_path(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && name.strip_prefix('.').unwrap_or(name).split('.').all(is_identifier)
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    syntax: Syntax,
    depth: usize,
    listed_bytes: usize,
}

impl Parser<'_> {
    fn file(&mut self) -> Checked<File> {
        let mut file = File::default();
        if self.lexer.take("syntax")? {
            self.lexer.expect("=")?;
            self.syntax = match self.string()?.as_str() {
                "proto2" => Syntax::Proto2,
                "proto3" => Syntax::Proto3,
                _ => return Err(self.lexer.error("the syntax must be proto2 or proto3")),
            };
            self.lexer.expect(";")?;
        } else if self.lexer.take("edition")? {
            self.lexer.expect("=")?;
            self.syntax = Syntax::edition_named(&self.string()?)?;
            self.lexer.expect(";")?;
        }
        file.syntax = self.syntax;
        while !self.lexer.token.is_empty() {
            if file.top.name.is_empty() && self.lexer.take("package")? {
                file.top.name = self.path()?;
                self.lexer.expect(";")?;
            } else if self.lexer.take("import")? {
                let modifier = ["public", "weak", "option"].into_iter().find(|it| *it == self.lexer.token);
                if modifier == Some("option") && !self.syntax.is_edition() {
                    return Err(self.lexer.error("only editions have 'import option'"));
                }
                if modifier.is_some() {
                    self.lexer.advance()?;
                }
                file.imports.push((self.string()?, modifier.unwrap_or_default()));
                self.lexer.expect(";")?;
            } else if self.lexer.take("service")? {
                file.services.push(self.service()?);
            } else if !self.definition(&mut file.top)? && !self.option(&mut file.top.options)? {
                return Err(self
                    .lexer
                    .expected("message, enum, service, extend, option, import or one package"));
            }
        }
        Ok(file)
    }

    fn string(&mut self) -> Checked<String> {
        String::from_utf8(self.lexer.bytes()?).map_err(|_| self.lexer.error("a string is not UTF-8"))
    }

    fn path(&mut self) -> Checked<String> {
        let mut path = String::new();
        // Long names can be broken at a dot.
        while path.is_empty() || path.ends_with('.') {
            if self.lexer.token != "."
                && !is_path(self.lexer.token.strip_suffix('.').unwrap_or(self.lexer.token))
            {
                return Err(self.lexer.expected(&format!("a name of at most {NAME_BYTES_MAX} bytes")));
            }
            path += self.lexer.advance()?;
        }
        if is_path(&path) { Ok(path) } else { Err(self.lexer.error("a name is malformed or too long")) }
    }

    fn name(&mut self) -> Checked<String> {
        if self.lexer.token.contains('.') {
            Err(self.lexer.expected("a name without dots"))
        } else {
            self.path()
        }
    }

    fn number(&mut self) -> Checked<i32> {
        let sign = if self.lexer.take("-")? { -1 } else { 1 };
        let number =
            integer(self.lexer.token).and_then(|number| i32::try_from(sign * i128::from(number)).ok());
        let number = number.ok_or_else(|| self.lexer.expected("a number of 32 bits"))?;
        self.lexer.advance()?;
        Ok(number)
    }

    fn descend(&mut self) -> Checked {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(self.lexer.error(&format!("it is nested more than {DEPTH_MAX} levels deep")));
        }
        Ok(())
    }

    /// Calls `statement` until the closing brace.
    fn block(&mut self, statement: &mut dyn FnMut(&mut Self) -> Checked) -> Checked {
        let close = if self.lexer.take("<")? { ">" } else { self.lexer.expect("{").map(|()| "}")? };
        self.descend()?;
        while !self.lexer.take(close)? {
            if !self.lexer.take(";")? {
                statement(self)?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// Parses `export` or `local`, unless that is the type of a field.
    fn visibility(&mut self) -> Checked<&'static str> {
        match VISIBILITIES.into_iter().find(|word| *word == self.lexer.token) {
            Some(word) if self.syntax.is_edition() && matches!(self.lexer.peek()?, "message" | "enum") => {
                self.lexer.advance().map(|_| word)
            }
            _ => Ok(""),
        }
    }

    /// Parses what both files and messages can contain, if that is next.
    fn definition(&mut self, parent: &mut Message) -> Checked<bool> {
        let visibility = self.visibility()?;
        if self.lexer.take("message")? {
            parent.messages.push(Message { visibility, ..self.message()? });
        } else if self.lexer.take("enum")? {
            parent.enums.push(Enum { visibility, ..self.enumeration()? });
        } else if self.lexer.take("extend")? {
            let extendee = self.path()?;
            self.block(&mut |parser| {
                parent.extensions.push(Field { extendee: extendee.clone(), ..parser.field(None, None)? });
                Ok(())
            })?;
        } else {
            return self.lexer.take(";");
        }
        Ok(true)
    }

    fn message(&mut self) -> Checked<Message> {
        let mut message = Message { name: self.name()?, ..Message::default() };
        self.block(&mut |parser| {
            if parser.lexer.take("oneof")? {
                parser.oneof(&mut message)?;
            } else if parser.lexer.take("reserved")? {
                parser.reserved(&mut message.reserved, FIELD_NUMBER_MAX)?;
            } else if parser.lexer.take("extensions")? {
                parser.ranges(&mut message.extension_ranges, FIELD_NUMBER_MAX)?;
                parser.final_options()?;
            } else if !parser.definition(&mut message)? && !parser.option(&mut message.options)? {
                message.fields.push(parser.field(None, Some(&mut message.messages))?);
            }
            Ok(())
        })?;
        // Other registries print the entries of maps as messages.
        let marker = ("map_entry".to_owned(), Constant::Word("true".to_owned()));
        message.is_map_entry = message.options.contains(&marker);
        message.options.retain(|option| *option != marker);
        Ok(message)
    }

    fn oneof(&mut self, message: &mut Message) -> Checked {
        let (name, mut options, count) = (self.name()?, Options::new(), message.fields.len());
        self.block(&mut |parser| {
            if !parser.option(&mut options)? {
                message.fields.push(parser.field(Some(message.oneofs.len()), None)?);
            }
            Ok(())
        })?;
        if message.fields.len() == count {
            return Err(self.lexer.error(&format!("the oneof {name} has no field")));
        }
        message.oneofs.push((name, options));
        Ok(())
    }

    fn kind(&mut self) -> Checked<Kind> {
        let name = self.path()?;
        Ok(SCALARS.iter().find(|it| it.0 == name).map_or(Kind::Message(name), |it| Kind::Scalar(it.0)))
    }

    /// A map adds its entry to `messages`, and is not allowed without them.
    fn field(&mut self, oneof: Option<usize>, messages: Option<&mut Vec<Message>>) -> Checked<Field> {
        let label = match self.lexer.token {
            "optional" | "required" if self.syntax.is_edition() => {
                return Err(self
                    .lexer
                    .error("editions have features.field_presence in place of optional and required"));
            }
            "optional" => Label::Optional,
            "required" if self.syntax == Syntax::Proto3 => {
                return Err(self.lexer.error("proto3 has no required fields"));
            }
            "required" => Label::Required,
            "repeated" => Label::Repeated,
            _ => Label::None,
        };
        if label != Label::None {
            if oneof.is_some() {
                return Err(self.lexer.error("a field of a oneof cannot have a label"));
            }
            self.lexer.advance()?;
        }
        let kind = self.kind()?;
        let mut map = None;
        if kind.name() == "group" && self.syntax == Syntax::Proto2 {
            return Err(self.lexer.error(NO_GROUPS));
        } else if kind.name() == "map" && self.lexer.take("<")? {
            let key = self.kind()?;
            if !matches!(key, Kind::Scalar(name) if !matches!(name, "double" | "float" | "bytes")) {
                return Err(self.lexer.error("the key of a map must be an integer, a bool or a string"));
            }
            self.lexer.expect(",")?;
            map = Some([("key", 1, key), ("value", 2, self.kind()?)]);
            self.lexer.expect(">")?;
        } else if label == Label::None && oneof.is_none() && self.syntax == Syntax::Proto2 {
            return Err(self.lexer.error("a field in proto2 must be optional, required or repeated"));
        }
        let name = self.name()?;
        self.lexer.expect("=")?;
        let (number, options) = (self.number()?, self.final_options()?);
        let features = Features::default();
        let field = Field { name, number, label, kind, oneof, extendee: String::new(), options, features };
        let Some(parts) = map else { return Ok(field) };
        let messages = messages.filter(|_| label == Label::None);
        let messages = messages
            .ok_or_else(|| self.lexer.error("a map cannot have a label, or be in a oneof or extension"))?;
        let label = if self.syntax == Syntax::Proto2 { Label::Optional } else { Label::None };
        let parts = parts.map(|(name, number, kind)| Field {
            name: name.to_owned(),
            number,
            label,
            kind,
            oneof: None,
            extendee: String::new(),
            // `protoc` repeats the features of a map in its entry.
            options: field.options.iter().filter(|option| option.0 == "features").cloned().collect(),
            features,
        });
        let name = entry_name(&field.name);
        messages.push(Message {
            name: name.clone(),
            fields: parts.into(),
            is_map_entry: true,
            is_implied: true,
            ..Message::default()
        });
        Ok(Field { label: Label::Repeated, kind: Kind::Message(name), ..field })
    }

    fn ranges(&mut self, ranges: &mut Vec<Range>, max: i32) -> Checked {
        loop {
            let first = self.number()?;
            let last = if !self.lexer.take("to")? {
                first
            } else if self.lexer.take("max")? {
                max
            } else {
                self.number()?
            };
            ranges.push((first, last));
            if !self.lexer.take(",")? {
                return Ok(());
            }
        }
    }

    fn reserved(&mut self, reserved: &mut Reserved, max: i32) -> Checked {
        if self.lexer.is_at_string() {
            reserved.names.push(self.string()?);
            while self.lexer.take(",")? {
                reserved.names.push(self.string()?);
            }
        } else if self.syntax.is_edition() && is_identifier(self.lexer.token) {
            reserved.names.push(self.name()?);
            while self.lexer.take(",")? {
                reserved.names.push(self.name()?);
            }
        } else {
            self.ranges(&mut reserved.ranges, max)?;
        }
        self.lexer.expect(";")
    }

    fn enumeration(&mut self) -> Checked<Enum> {
        let mut it = Enum { name: self.name()?, ..Enum::default() };
        self.block(&mut |parser| {
            if parser.lexer.take("reserved")? {
                parser.reserved(&mut it.reserved, i32::MAX)?;
            } else if !parser.option(&mut it.options)? {
                let name = parser.name()?;
                parser.lexer.expect("=")?;
                it.values.push((name, parser.number()?, parser.final_options()?));
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn service(&mut self) -> Checked<Service> {
        let mut service = Service { name: self.name()?, ..Service::default() };
        self.block(&mut |parser| {
            if !parser.option(&mut service.options)? {
                service.methods.push(parser.method()?);
            }
            Ok(())
        })?;
        Ok(service)
    }

    fn method(&mut self) -> Checked<Method> {
        self.lexer.expect("rpc")?;
        let mut method = Method { name: self.name()?, ..Method::default() };
        for (index, (name, is_stream)) in method.types.iter_mut().enumerate() {
            if index == 1 {
                self.lexer.expect("returns")?;
            }
            self.lexer.expect("(")?;
            *is_stream = self.lexer.take("stream")?;
            *name = self.path()?;
            self.lexer.expect(")")?;
        }
        if !self.lexer.take(";")? {
            self.block(&mut |parser| {
                if parser.option(&mut method.options)? {
                    Ok(())
                } else {
                    Err(parser.lexer.expected("an option"))
                }
            })?;
        }
        Ok(method)
    }

    /// Parses the statement `option`, if that is next.
    fn option(&mut self, options: &mut Options) -> Checked<bool> {
        let is_option = self.lexer.take("option")?;
        if is_option {
            self.assignment(options)?;
            self.lexer.expect(";")?;
        }
        Ok(is_option)
    }

    /// The options in brackets and the semicolon that end a field or a value.
    fn final_options(&mut self) -> Checked<Options> {
        let mut options = Options::new();
        if self.lexer.take("[")? {
            self.assignment(&mut options)?;
            while self.lexer.take(",")? {
                self.assignment(&mut options)?;
            }
            self.lexer.expect("]")?;
        }
        self.lexer.expect(";")?;
        Ok(options)
    }

    /// `(a).b = 1` becomes `(a) = { b: 1 }`.
    fn assignment(&mut self, options: &mut Options) -> Checked {
        let (mut names, depth) = (Vec::new(), self.depth);
        while names.is_empty() || !self.lexer.take("=")? {
            if self.lexer.take("(")? {
                names.push(format!("({})", self.path()?));
                self.lexer.expect(")")?;
            } else if names.is_empty() || self.lexer.token.starts_with('.') {
                for name in self.lexer.advance()?.split('.').filter(|name| !name.is_empty()) {
                    if !is_path(name) {
                        return Err(self.lexer.error("the name of an option is malformed"));
                    }
                    names.push(name.to_owned());
                }
            } else {
                return Err(self.lexer.expected("'='"));
            }
            if names.is_empty() {
                return Err(self.lexer.expected("the name of an option"));
            }
            self.depth = depth + names.len() - 1;
            self.descend()?;
        }
        self.depth -= 1;
        let mut values = Options::new();
        self.values(&names.pop().unwrap_or_default(), &mut values)?;
        options.extend(names.into_iter().rfold(values, |values, name| vec![(name, Constant::Path(values))]));
        self.depth = depth;
        Ok(())
    }

    /// One value, or a list of them.
    fn values(&mut self, name: &str, options: &mut Options) -> Checked {
        if !self.lexer.take("[")? {
            options.push((name.to_owned(), self.constant()?));
            return Ok(());
        }
        while !self.lexer.take("]")? {
            // Each element repeats the name in memory.
            self.listed_bytes += name.len();
            if self.listed_bytes > TEXT_BYTES_MAX {
                return Err(self.lexer.error("the lists in its options are too long"));
            }
            options.push((name.to_owned(), self.constant()?));
            self.lexer.take(",")?;
        }
        Ok(())
    }

    fn constant(&mut self) -> Checked<Constant> {
        if self.lexer.is_at_string() {
            return Ok(Constant::Bytes(self.lexer.bytes()?));
        }
        if matches!(self.lexer.token, "{" | "<") {
            let mut fields = Options::new();
            self.block(&mut |parser| {
                let name = if parser.lexer.take("[")? {
                    let name = parser.path()?;
                    parser.lexer.expect("]").map(|()| format!("({name})"))?
                } else {
                    parser.name()?
                };
                parser.lexer.take(":")?;
                parser.values(&name, &mut fields)?;
                parser.lexer.take(",").map(drop)
            })?;
            return Ok(Constant::Message(fields));
        }
        let sign = if self.lexer.take("-")? { "-" } else { self.lexer.take("+").map(|_| "")? };
        if !self
            .lexer
            .token
            .starts_with(|first: char| first.is_ascii_alphanumeric() || matches!(first, '_' | '.'))
        {
            return Err(self.lexer.expected("a value"));
        }
        Ok(Constant::Word(plain_number(&format!("{sign}{}", self.lexer.advance()?))))
    }
}
