//! Reads the constraints `rsc_location`, `rsc_colocation` and `rsc_order`.

use failover::Score;
use failover::cib::{Colocation, Constraint, Expression, Location, LocationScore, Operation, Order, Rule};

use super::{Reader, name, only, score};
use crate::xml::parse::{Element, Fault, fault, tag};
use crate::xml::settings::Settings;
use crate::xml::{MOVE, PREFER, at_node, neutral};

impl Reader {
    /// The VIP that a constraint refers to; `None` if the resource is ignored, and the constraint with it.
    fn vip(&mut self, settings: &mut Settings<'_>, attribute: &str) -> Result<Option<String>, Fault> {
        let id = settings.require(attribute, name)?;
        let vip = self.vips.get(&id).cloned().unwrap_or_else(|| Some(id.clone()));
        if vip.is_none() {
            let what = format!("a {} is ignored with resource {id}", tag(settings.element));
            self.imported.notes.push(what.clone());
            self.lose(
                settings.element,
                what,
                "what it meant for VIPs is lost; use `prefer`, or a [[colocation]]",
            );
        }
        Ok(vip)
    }

    fn insert(&mut self, element: Element<'_>, id: String, constraint: Constraint) -> Result<(), Fault> {
        let twice = format!("there are two constraints with the id {id}");
        self.places.insert(id.clone(), element.range().start);
        match self.imported.cib.constraints.insert(id, constraint) {
            Some(_) => Err(fault(element, twice)),
            None => Ok(()),
        }
    }

    pub(super) fn location(&mut self, location: Element<'_>) -> Result<(), Fault> {
        let mut settings = Settings::of(location);
        let id = settings.require("id", name)?;
        let Some(vip) = self.vip(&mut settings, "rsc")? else { return Ok(()) };
        let rules = location.children().filter(Element::is_element).map(rule);
        let mut rules = rules.collect::<Result<Vec<_>, _>>()?;
        if let Some(node) = settings.take("node", name)? {
            let score = LocationScore::Score(settings.require("score", score)?);
            rules.push((id.clone(), score, Rule::All(vec![at_node(&node)])));
        }
        settings.take("role", only("started"))?;
        settings.finish()?;

        let cib = &mut self.imported.cib;
        let scores: Option<Vec<_>> = rules.iter().map(|(_, score, rule)| node_score(score, rule)).collect();
        let declared = cib.declaration.vips.iter_mut().find(|declared| declared.name == vip);
        let resource = location.attribute("rsc");
        match (scores.as_deref(), declared) {
            (Some([(node, Score::INFINITY)]), _) if id.strip_prefix(MOVE) == resource => {
                self.places.insert(format!("{MOVE}{vip}"), location.range().start);
                cib.moves.insert(vip, node.clone());
            }
            (Some(scores), Some(declared)) if self.is_lenient || id.strip_prefix(PREFER) == resource => {
                for (node, score) in scores {
                    let sum = declared.prefer.entry(node.clone()).or_default();
                    *sum = [*sum, *score].into_iter().sum();
                }
            }
            _ => {
                let single = rules.len() == 1;
                for (rule_id, score, rule) in rules {
                    let id = if single { id.clone() } else { rule_id };
                    let constraint = Location { vip: vip.clone(), score, rule };
                    self.insert(location, id, Constraint::Location(constraint))?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn colocation(&mut self, colocation: Element<'_>) -> Result<(), Fault> {
        let mut settings = Settings::of(colocation);
        let id = settings.require("id", name)?;
        let [vip_key, with_key] = if settings.has("rsc") { ["rsc", "with_rsc"] } else { ["from", "to"] };
        let vip = self.vip(&mut settings, vip_key)?;
        let with = self.vip(&mut settings, with_key)?;
        let score = settings.require("score", score)?;
        settings.finish()?;
        let (Some(vip), Some(with)) = (vip, with) else { return Ok(()) };
        self.insert(colocation, id, Constraint::Colocation(Colocation { vip, with, score }))
    }

    pub(super) fn order(&mut self, order: Element<'_>) -> Result<(), Fault> {
        let mut settings = Settings::of(order);
        let id = settings.require("id", name)?;
        let kind = |text| ["before", "after"].into_iter().find(|kind| *kind == text);
        let [first_key, then_key] = match settings.take("type", kind)? {
            _ if settings.has("first") => ["first", "then"],
            Some("before") => ["from", "to"],
            _ => ["to", "from"],
        };
        let first = self.vip(&mut settings, first_key)?;
        let then = self.vip(&mut settings, then_key)?;

        // lvsd supports only mandatory, symmetrical ordering of starts.
        settings.take("score", only("INFINITY"))?;
        settings.take("kind", only("Mandatory"))?;
        settings.take("symmetrical", only("true"))?;
        settings.take("first_action", only("start"))?;
        settings.take("then_action", only("start"))?;
        settings.finish()?;
        let (Some(first), Some(then)) = (first, then) else { return Ok(()) };
        self.insert(order, id, Constraint::Order(Order { first, then }))
    }
}

fn rule(rule: Element<'_>) -> Result<(String, LocationScore, Rule), Fault> {
    let mut settings = Settings::of(rule);
    let id = settings.require("id", name)?;
    let score = match settings.take("score_attribute", |name| Some(name.to_owned()))? {
        Some(attribute) => LocationScore::Attribute(attribute),
        None => LocationScore::Score(settings.require("score", score)?),
    };
    let operator = |text| ["and", "or"].into_iter().find(|operator| *operator == text);
    let all = settings.take("boolean_op", operator)? != Some("or");
    settings.finish()?;
    let expressions = rule.children().filter(Element::is_element).map(expression);
    let mut expressions = expressions.collect::<Result<Vec<_>, _>>()?;
    expressions.retain(|expression| *expression != neutral(all));
    Ok((id, score, if all { Rule::All(expressions) } else { Rule::Any(expressions) }))
}

fn expression(expression: Element<'_>) -> Result<Expression, Fault> {
    let mut settings = Settings::of(expression);
    settings.take("id", Some)?;
    settings.take("type", |kind| ["string", "number", "integer"].contains(&kind).then_some(()))?;
    let attribute = settings.require("attribute", Some)?.to_owned();
    let operation = |text: &str| Operation::ALL.into_iter().find(|operation| operation.name() == text);
    let operation = settings.require("operation", operation)?;
    let value = if operation.compares() { settings.require("value", Some)? } else { "" };
    settings.finish()?;
    Ok(Expression { attribute, operation, value: value.to_owned() })
}

/// The node and its score, for a rule that matches one node by its name.
fn node_score(score: &LocationScore, rule: &Rule) -> Option<(String, Score)> {
    let (LocationScore::Score(score), Rule::All(expressions)) = (score, rule) else { return None };
    let [expression] = expressions.as_slice() else { return None };
    (*expression == at_node(&expression.value)).then(|| (expression.value.clone(), *score))
}
