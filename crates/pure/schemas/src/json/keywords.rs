//! Compares the keywords that have no subschemas, and names each problem by Confluent's rule.

use ottla_budget::{Budget, OverBudget};

use super::assertion::{Assertion, Texts, Values, contains};
use super::graph::Node;
use super::number::Number;
use super::problems::{Problems, UNKNOWN};
use super::text::{segment, shortened};
use super::type_set::Types;

/// For each keyword, the rule if the writer does not have it, and the rule if the writer has a looser one.
const RULES: [(&str, [&str; 2]); 13] = [
    ("maxLength", ["MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"]),
    ("minLength", ["MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"]),
    ("maximum", ["MAXIMUM_ADDED", "MAXIMUM_DECREASED"]),
    ("minimum", ["MINIMUM_ADDED", "MINIMUM_INCREASED"]),
    ("exclusiveMaximum", ["EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"]),
    ("exclusiveMinimum", ["EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"]),
    ("maxItems", ["MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"]),
    ("minItems", ["MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"]),
    ("maxProperties", ["MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"]),
    ("minProperties", ["MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"]),
    ("multipleOf", ["MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"]),
    ("pattern", ["PATTERN_ADDED", "PATTERN_CHANGED"]),
    ("uniqueItems", ["UNIQUE_ITEMS_ADDED"; 2]),
];

/// Returns the types that a value of all these subschemas may have.
pub fn common_types(nodes: &[&Node]) -> Types {
    nodes.iter().fold(Types::ALL, |all, it| all & it.types & it.values().map_or(Types::ALL, |it| it.types))
}

/// Adds the problems with the reader's `type`. Returns whether the two have a type in common.
pub fn check_type(reader: &Node, written: Types, problems: &mut Problems<'_>) -> Result<bool, OverBudget> {
    let names = |types: Types| match types {
        Types::ALL => "any type".to_owned(),
        _ => types.names().collect::<Vec<_>>().join(" or "),
    };
    if !reader.types.includes(written) {
        let rule = if reader.types.overlaps(written) { "TYPE_NARROWED" } else { "TYPE_CHANGED" };
        let description =
            format!("the reader accepts {}, but the writer {}", names(reader.types), names(written));
        problems.add(rule, "", &description)?;
    }
    Ok(reader.types.overlaps(written))
}

/// Adds the problems with the reader's other assertions, except `required`. A value satisfies all of `writers`.
pub fn check_assertions(
    reader: &Node,
    writers: &[&Node],
    types: Types,
    problems: &mut Problems<'_>,
    budget: &Budget,
) -> Result<(), OverBudget> {
    for read in reader.assertions.iter().filter(|it| it.constrains().overlaps(types)) {
        match read {
            Assertion::Values(values) => check_values(values, writers, problems, budget)?,
            Assertion::Dependencies(all) => check_dependencies(all, writers, problems, budget)?,
            Assertion::Required(_) | Assertion::MinContains(_) | Assertion::MaxContains(_) => {}
            _ => check_limit(read, writers, problems, budget)?,
        }
    }
    Ok(())
}

/// Checks an assertion that has one number or text.
fn check_limit(
    read: &Assertion,
    writers: &[&Node],
    problems: &mut Problems<'_>,
    budget: &Budget,
) -> Result<(), OverBudget> {
    let (keyword, number) = (read.keyword(), |text| Number::read(text, budget));
    let mut rules = RULES.iter().find(|it| it.0 == keyword).map_or([UNKNOWN; 2], |it| it.1);
    let mut first = None;
    for written in writers.iter().flat_map(|it| &it.assertions).filter(|it| it.keyword() == keyword) {
        let (ours, theirs) = (read.argument(), written.argument());
        let is_implied = match read {
            Assertion::Bound(bound, _) => number(theirs)?.compare(number(ours)?) != bound.side.reverse(),
            Assertion::MultipleOf(_) => {
                if number(ours)?.is_multiple_of(number(theirs)?, budget)? {
                    rules[1] = "MULTIPLE_OF_EXPANDED";
                }
                number(theirs)?.is_multiple_of(number(ours)?, budget)?
            }
            _ => ours == theirs,
        };
        if is_implied {
            return Ok(());
        }
        first = first.or(Some(written));
    }
    budget.spend(25)?;
    let quote = |it: &Assertion| match it {
        Assertion::Pattern(_) | Assertion::Unresolved(_) => format!("'{}'", shortened(it.argument(), 100)),
        _ => shortened(it.argument(), 100),
    };
    let theirs = first.map_or("none".to_owned(), quote);
    let description = format!("the reader has {keyword} {}, and the writer {theirs}", quote(read));
    // Only a string's length does not follow from other keywords.
    problems.is_doubtful |= keyword != "maxLength" || writers.iter().any(|it| it.values().is_some());
    problems.add(rules[usize::from(first.is_some())], &format!("/{keyword}"), &description)
}

fn check_values(
    read: &Values,
    writers: &[&Node],
    problems: &mut Problems<'_>,
    budget: &Budget,
) -> Result<(), OverBudget> {
    let path = format!("/{}", read.keyword);
    let lists: Vec<_> = writers.iter().filter_map(|it| it.values()).map(|it| &it.texts).collect();
    let Some((written, others)) = lists.split_first() else {
        return problems.suspect(
            "ENUM_ARRAY_NARROWED",
            &path,
            "the reader lists its values, but the writer does not",
        );
    };
    for value in *written {
        if contains(&read.texts, value.as_bytes(), budget)? || count_in(others, value, budget)? < others.len()
        {
            continue;
        }
        let is_subset = first_missing(&read.texts, &[written], budget)?.is_none();
        let rule = if is_subset { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
        // Another keyword of the writer may exclude that value.
        problems.is_doubtful |=
            writers.iter().any(|it| it.assertions.len() > usize::from(it.values().is_some()))
                || writers
                    .iter()
                    .filter_map(|it| it.values())
                    .any(|it| !common_types(writers).includes(it.types));
        return problems.add(
            rule,
            &path,
            &format!("the reader lacks the writer's value {}", shortened(value, 100)),
        );
    }
    Ok(())
}

fn check_dependencies(
    read: &[(Box<str>, Texts)],
    writers: &[&Node],
    problems: &mut Problems<'_>,
    budget: &Budget,
) -> Result<(), OverBudget> {
    for (name, needed) in read {
        let written = writers.iter().filter_map(|it| match it.assertion("dependentRequired")? {
            Assertion::Dependencies(all) => Some(&all[all.binary_search_by(|it| it.0.cmp(name)).ok()?].1),
            _ => None,
        });
        let written: Vec<_> = written.filter(|it| !it.is_empty()).collect();
        let Some(missing) = first_missing(needed, &written, budget)? else { continue };
        let rule = match written.first() {
            None => "DEPENDENCY_ARRAY_ADDED",
            Some(present) if first_missing(present, &[needed], budget)?.is_none() => {
                "DEPENDENCY_ARRAY_EXTENDED"
            }
            Some(_) => "DEPENDENCY_ARRAY_CHANGED",
        };
        let description =
            format!("with this property, only the reader requires '{}'", shortened(missing, 100));
        problems.suspect(rule, &format!("/dependencies/{}", segment(name)), &description)?;
    }
    Ok(())
}

/// Returns the number of lists that have a text.
fn count_in(lists: &[&Texts], text: &str, budget: &Budget) -> Result<usize, OverBudget> {
    lists.iter().map(|it| contains(it, text.as_bytes(), budget).map(usize::from)).sum()
}

/// Returns the first of `texts` that none of the lists has.
fn first_missing<'a>(
    texts: &'a Texts,
    lists: &[&Texts],
    budget: &Budget,
) -> Result<Option<&'a str>, OverBudget> {
    for text in texts {
        if count_in(lists, text, budget)? == 0 {
            return Ok(Some(text));
        }
    }
    Ok(None)
}
