//! Checks values against a JSON Schema. Each step is counted, because `$ref` and `allOf` let a small schema take exponential
//! time. `format` is only an annotation.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use serde_json::{Number, Value};

use super::rules::{Node, Rule, Rules, Validator};
use super::{address, values};
use crate::limits::{Budget, Checked, short};

/// Counts the schemas that apply within each other, so it also ends a `$ref` to itself.
const DEPTH_MAX: usize = 256;
/// A verdict is kept if it has taken this many steps. Otherwise each level of a recursive union would multiply the steps.
const KEPT_STEPS_MIN: usize = 200;
const KEPT_MAX: usize = 10_000;

/// Why a value does not match. A limit is the error of [`Checked`] instead, because `not` must not turn it into a match.
enum Mismatch {
    Reason(String),
    /// With the name of a property, or the index of an item.
    Within(String, Rc<Mismatch>),
}

type Verdict = Checked<Option<Rc<Mismatch>>>;

fn unless(matches: bool, reason: impl FnOnce() -> String) -> Option<Rc<Mismatch>> {
    (!matches).then(|| Rc::new(Mismatch::Reason(reason())))
}

fn within(mismatch: Rc<Mismatch>, name: &str) -> Option<Rc<Mismatch>> {
    Some(Rc::new(Mismatch::Within(short(name), mismatch)))
}

fn of_field(name: &str, reason: &str) -> Option<Rc<Mismatch>> {
    within(Rc::new(Mismatch::Reason(reason.to_owned())), name)
}

/// Checks a rule that has no other schema.
fn check_plain(rule: &Rule, value: &Value, budget: &mut Budget) -> Verdict {
    Ok(match (rule, value) {
        (Rule::Kinds(0), _) => unless(false, || "is not allowed".to_owned()),
        (Rule::Kinds(kinds), _) => {
            unless(values::kind(value) & kinds != 0, || format!("must be {}", values::describe(*kinds)))
        }
        (Rule::Listed(listed), _) => unless(listed.contains(&values::text(value, budget)?), || {
            "is not one of the listed values".to_owned()
        }),
        (Rule::Bound { keyword, kinds, side, limit, is_exclusive }, _)
            if values::kind(value) & kinds != 0 =>
        {
            let size: Number = match value {
                Value::Number(number) => number.clone(),
                Value::String(text) => budget.read(text).map(|()| text.chars().count().into())?,
                _ => member_count(value).into(),
            };
            let is_within =
                values::order(&size, limit).is_some_and(|it| it == *side || it.is_eq() && !is_exclusive);
            unless(is_within, || format!("violates {keyword} {limit}"))
        }
        (Rule::MultipleOf(divisor), Value::Number(number)) => {
            unless(values::is_multiple(number, divisor), || format!("is not a multiple of {divisor}"))
        }
        (Rule::Unique, Value::Array(items)) => {
            let texts =
                items.iter().map(|item| values::text(item, budget)).collect::<Checked<HashSet<_>>>()?;
            unless(texts.len() == items.len(), || "has equal items".to_owned())
        }
        (Rule::Required(condition, names), Value::Object(fields)) => {
            condition.iter().chain(names).try_for_each(|name| budget.read(name))?;
            let applies = condition.as_ref().is_none_or(|name| fields.contains_key(name));
            let missing = names.iter().find(|name| applies && !fields.contains_key(*name));
            missing.and_then(|name| of_field(name, "is missing"))
        }
        _ => None,
    })
}

impl Validator {
    /// Fails with the field and the reason.
    pub(crate) fn check(&self, value: &Value, budget: &mut Budget) -> Checked {
        let mut check = Check { validator: self, budget, resources: Vec::new(), kept: HashMap::new() };
        let Some(outermost) = check.node(0, value, &mut [])? else { return Ok(()) };
        let (mut mismatch, mut path) = (&outermost, Vec::new());
        loop {
            match &**mismatch {
                Mismatch::Within(name, inner) => {
                    path.push(name.as_str());
                    mismatch = inner;
                }
                Mismatch::Reason(reason) if path.is_empty() => return Err(format!("it {reason}")),
                Mismatch::Reason(reason) => {
                    return Err(format!("field '{}' {reason}", short(&path.join("."))));
                }
            }
        }
    }
}

/// For each item or property of a value, whether a rule has evaluated it. It is empty if no rule will ask.
type Evaluated = [bool];

fn mark(evaluated: &mut Evaluated, index: usize) {
    if let Some(flag) = evaluated.get_mut(index) {
        *flag = true;
    }
}

fn member_count(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.len(),
        Value::Object(fields) => fields.len(),
        _ => 0,
    }
}

/// The check of one record. Its methods are small and use plain loops, so that each level needs little stack in builds without
/// optimization.
struct Check<'a> {
    validator: &'a Validator,
    budget: &'a mut Budget,
    /// The resource of each schema that is being applied, outermost first.
    resources: Vec<usize>,
    /// By the schema and the address of an array or object.
    kept: HashMap<(Node, usize), Option<Rc<Mismatch>>>,
}

impl Check<'_> {
    /// Adds to `evaluated` only if the value matches.
    fn node(&mut self, node: Node, value: &Value, evaluated: &mut Evaluated) -> Verdict {
        let (Rules { rules, resource }, members) = (&self.validator.nodes[node], member_count(value));
        let is_asked = !evaluated.is_empty() || matches!(rules.last(), Some(Rule::Unevaluated(..)));
        let mut own = if is_asked { vec![false; members] } else { Vec::new() };
        self.budget.spend(1 + rules.len() + own.len())?;
        if self.resources.len() > DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} schemas apply within each other"));
        }
        // With dynamic anchors, a verdict also depends on the enclosing schemas.
        let may_keep = members > 0 && evaluated.is_empty() && self.validator.anchors.is_empty();
        if may_keep && let Some(verdict) = self.kept.get(&(node, address(value))) {
            return Ok(verdict.clone());
        }
        let (mut verdict, spent) = (None, self.budget.spent());
        self.resources.push(*resource);
        for rule in rules {
            verdict = self.rule(rule, value, &mut own)?;
            if verdict.is_some() {
                own.clear();
                break;
            }
        }
        self.resources.pop();
        evaluated.iter_mut().zip(own).for_each(|(flag, own)| *flag |= own);
        if may_keep && self.budget.spent() - spent >= KEPT_STEPS_MIN {
            if self.kept.len() == KEPT_MAX {
                self.kept.clear();
            }
            self.kept.insert((node, address(value)), verdict.clone());
        }
        Ok(verdict)
    }

    fn rule(&mut self, rule: &Rule, value: &Value, evaluated: &mut Evaluated) -> Verdict {
        match (rule, value) {
            (Rule::Items { .. } | Rule::Contains { .. }, Value::Array(items)) => {
                self.items(rule, items, evaluated)
            }
            (Rule::Properties { .. } | Rule::Names(_), _) => self.properties(rule, value, evaluated),
            (Rule::Unevaluated(kinds, node), _) if values::kind(value) == *kinds => {
                self.unevaluated(*node, value, evaluated)
            }
            (Rule::Pattern(pattern, source), Value::String(text)) => {
                let matches = self.validator.patterns.matches(*pattern, text, self.budget)?;
                Ok(unless(matches, || format!("does not match '{source}'")))
            }
            (Rule::Dependent(name, node), Value::Object(fields)) => {
                self.budget.read(name)?;
                if fields.contains_key(name) { self.node(*node, value, evaluated) } else { Ok(None) }
            }
            (Rule::Also(node), _) => self.node(*node, value, evaluated),
            (Rule::Dynamic(anchor, node), _) => {
                self.budget.spend(self.resources.len())?;
                let outermost =
                    self.resources.iter().find_map(|resource| self.validator.anchors[*anchor].get(resource));
                self.node(*outermost.unwrap_or(node), value, evaluated)
            }
            (Rule::AnyOf(nodes, is_exclusive), _) => self.any_of(nodes, *is_exclusive, value, evaluated),
            (Rule::Not(node), _) => Ok(unless(self.node(*node, value, &mut [])?.is_some(), || {
                "matches the schema in not".to_owned()
            })),
            (Rule::If(condition, then, otherwise), _) => {
                let branch =
                    if self.node(*condition, value, evaluated)?.is_none() { then } else { otherwise };
                branch.map_or(Ok(None), |node| self.node(node, value, evaluated))
            }
            _ => check_plain(rule, value, self.budget),
        }
    }

    fn any_of(
        &mut self,
        nodes: &[Node],
        is_exclusive: bool,
        value: &Value,
        evaluated: &mut Evaluated,
    ) -> Verdict {
        let mut count = 0;
        for node in nodes {
            count += usize::from(self.node(*node, value, evaluated)?.is_none());
            if count > 0 && !is_exclusive && evaluated.is_empty() {
                break;
            }
        }
        let keyword = if is_exclusive { "oneOf" } else { "anyOf" };
        Ok(unless(count == 1 || count > 1 && !is_exclusive, || {
            format!("matches {count} schemas of {keyword}")
        }))
    }

    fn items(&mut self, rule: &Rule, items: &[Value], evaluated: &mut Evaluated) -> Verdict {
        match rule {
            Rule::Items { first, others } => {
                for (index, item) in items.iter().enumerate() {
                    let Some(node) = first.get(index).or(others.as_ref()) else { break };
                    if let Some(mismatch) = self.node(*node, item, &mut [])? {
                        return Ok(within(mismatch, &index.to_string()));
                    }
                    mark(evaluated, index);
                }
                Ok(None)
            }
            Rule::Contains { node, min, max, evaluates } => {
                let mut count = 0;
                for (index, item) in items.iter().enumerate() {
                    let matches = self.node(*node, item, &mut [])?.is_none();
                    count += u64::from(matches);
                    if matches && *evaluates {
                        mark(evaluated, index);
                    }
                }
                Ok(unless((*min..=*max).contains(&count), || {
                    format!("has {count} items that match contains")
                }))
            }
            _ => Ok(None),
        }
    }

    fn properties(&mut self, rule: &Rule, value: &Value, evaluated: &mut Evaluated) -> Verdict {
        let Value::Object(fields) = value else { return Ok(None) };
        for (index, (name, field)) in fields.iter().enumerate() {
            self.budget.read(name)?;
            match rule {
                Rule::Properties { named, patterns, others } => {
                    let mut matching = Vec::new();
                    for (pattern, node) in patterns {
                        matching.extend(
                            self.validator.patterns.matches(*pattern, name, self.budget)?.then_some(*node),
                        );
                    }
                    let own = named.get(name).copied().or(others.filter(|_| matching.is_empty()));
                    for node in own.into_iter().chain(matching) {
                        if let Some(mismatch) = self.node(node, field, &mut [])? {
                            return Ok(within(mismatch, name));
                        }
                        mark(evaluated, index);
                    }
                }
                Rule::Names(node) if self.node(*node, &name.as_str().into(), &mut [])?.is_some() => {
                    return Ok(of_field(name, "violates propertyNames"));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    fn unevaluated(&mut self, node: Node, value: &Value, evaluated: &mut Evaluated) -> Verdict {
        let mut fields = value.as_object().map(|fields| fields.iter());
        for (index, flag) in evaluated.iter_mut().enumerate() {
            let (name, field) = fields.as_mut().and_then(Iterator::next).unzip();
            if !*flag && let Some(mismatch) = self.node(node, field.unwrap_or(&value[index]), &mut [])? {
                return Ok(within(mismatch, name.unwrap_or(&index.to_string())));
            }
            *flag = true;
        }
        Ok(None)
    }
}
