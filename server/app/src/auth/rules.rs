//! Parses and formats permission rules: `VERBS TYPE/NAMES`, such as `read,write kv/app/*`.
//!
//! `NAMES` is one name, a prefix followed by `*`, or a range `FIRST to END`. A space, `%`, a literal `*` and bytes that
//! are not UTF-8 are percent-encoded. [`parse`] reads the output of [`text`] as the same rule.

use std::fmt::Write as _;

use coracle_api::auth as api;
use coracle_api::name::{fold, fold_prefix};
use coracle_recipes::{self as recipes, queue, topic};
use coracle_store::auth::{NameSet, Privilege, RequiredPermission, Rule, Verb, Verbs};
use coracle_store::{Key, ResourceType};

/// In `kv/a to kv/b` the second `kv/` is meant as the resource type. Read as part of a key, it would allow far more.
const KV_PREFIX: &str = "kv/";
const ESCAPED_KV_PREFIX: &str = "kv%2F";
const VERBS: [&str; 6] = ["read", "write", "break", "purge", "configure", "admin"];
/// The maximum length of a rule.
pub const RULE_BYTES: usize = 4_096;

fn rule_resource_types() -> impl Iterator<Item = ResourceType> {
    let others = [recipes::auth::SUBSCRIPTIONS, ResourceType::SESSION, ResourceType::CLUSTER];
    [ResourceType::KV]
        .into_iter()
        .chain(recipes::RECIPE_NAMES.iter().filter_map(|word| recipes::resource_type_by_name(word)))
        .chain(others)
}

/// Parses a rule.
///
/// # Errors
/// A message for the user that explains what is wrong with the rule.
pub fn parse(text: &str) -> Result<Rule, String> {
    if text.len() > RULE_BYTES {
        return Err(format!("a rule must be at most {RULE_BYTES} bytes long"));
    }

    let mut words = text.split_whitespace().peekable();
    let mut verbs = Vec::new();
    let is_verb = |word: &&str| !word.contains(['/', '*']) && *word != "cluster" && privilege(word).is_none();
    while let Some(word) = words.next_if(is_verb) {
        verbs.extend(word.split(',').filter(|it| !it.is_empty()).map(verb));
    }
    let verbs: Verbs = verbs.into_iter().collect::<Result<_, _>>()?;

    let words: Vec<_> = words.collect();
    if let Some(it) = words.first().and_then(|word| privilege(word)) {
        let rule = Rule::from(it.permission());
        let is_exact = words.len() == 1 && verbs == rule.verbs;
        return if is_exact {
            Ok(rule)
        } else {
            Err(format!("the only rule for {} is `{}`", it.name(), self::text(&rule)))
        };
    }

    let names = match words[..] {
        [names] if verbs != Verbs::default() => parse_names(names, None)?,
        [first, "to", end] if verbs != Verbs::default() => parse_names(first, Some(end))?,
        [_, _, ..] => {
            return Err("a rule must have exactly one pattern; write a space in a name as %20".to_owned());
        }
        _ => return Err("a rule needs verbs and names, such as `write locks/team-a.*`".to_owned()),
    };
    Ok(with_implied_read(Rule { verbs, names }))
}

fn privilege(word: &str) -> Option<Privilege> {
    Privilege::ALL.into_iter().find(|it| it.name() == word)
}

/// Why a valid rule is probably not what its author meant.
#[must_use]
pub fn warning(rule: &Rule) -> Option<String> {
    let first = rule.names.first();
    let rule_text = text(rule);
    let is_prefix = matches!(rule.names, NameSet::Prefix(_));

    if first.resource_type() == ResourceType::SESSION {
        let matches = |start: &[u8]| {
            (first.name().starts_with(start) && first.name() != start)
                || (is_prefix && start.starts_with(first.name()))
        };
        let is_owner = matches(b"user:") || matches(b"token:") || first.name() == b"anonymous";
        let name = escaped(first);
        return (!is_owner).then(|| {
            format!("`{rule_text}` matches no user or token: sessions are named by their owner, as in sessions/token:ci or sessions/user:ann name={name}")
        });
    }

    let lacks_star = matches!(rule.names, NameSet::One(_))
        && matches!(first.name().last(), Some(b'/' | b'.' | b'-' | b':'));
    lacks_star
        .then(|| format!("`{rule_text}` matches exactly one name; to match a prefix, write `{rule_text}*`"))
}

fn verb(word: &str) -> Result<Verb, String> {
    match VERBS.iter().position(|known| *known == word) {
        Some(place) => Ok(Verb::ALL[place]),
        None if word == "watch" => Ok(Verb::Read),
        None if rule_resource_types().any(|it| recipes::resource_type_name(it) == word) => {
            Err(format!("the rule has no name; to match all names, write {word}/*"))
        }
        None => Err(format!("unknown verb {word:?}; use one of {}", VERBS.join(", "))),
    }
}

/// Adds `read` where another verb implies it. Only resource types that carry values can be write-only.
fn with_implied_read(rule: Rule) -> Rule {
    let is_blind = matches!(
        rule.names.first().resource_type(),
        ResourceType::KV | ResourceType::ANY | queue::RESOURCE_TYPE | topic::RESOURCE_TYPE
    );
    let shows = |verb| verb != Verb::Admin && (verb != Verb::Write || !is_blind);
    if rule.verbs.iter().any(shows) { Rule { verbs: rule.verbs.with(Verb::Read), ..rule } } else { rule }
}

fn parse_names(text: &str, end: Option<&str>) -> Result<NameSet, String> {
    let (word, name) = text.split_once('/').unwrap_or((text, "*"));
    let family = rule_resource_types()
        .find(|it| recipes::resource_type_name(*it) == word)
        .or((word == "*").then_some(ResourceType::ANY));
    let all = || rule_resource_types().map(recipes::resource_type_name).collect::<Vec<_>>().join(", ");
    let family =
        family.ok_or_else(|| format!("unknown resource type {word:?}; use * or one of {}", all()))?;

    let (name, is_prefix) = name.strip_suffix('*').map_or((name, false), |name| (name, true));
    if family == ResourceType::CLUSTER && !(is_prefix && name.is_empty()) {
        return Err("the cluster has no names: write `cluster` alone".to_owned());
    }
    if family == topic::RESOURCE_TYPE && name.contains('>') {
        return Err("rules match topics by prefix: write * instead of >".to_owned());
    }

    let first = key(family, name, is_prefix)?;
    match end {
        None if is_prefix => Ok(NameSet::Prefix(first)),
        None if name.is_empty() => Err(format!("the rule has no name; to match all names, write {word}/*")),
        None if family == recipes::etcd_v2::RESOURCE_TYPE => {
            Err(format!("a v2 rule must cover a path and everything below it: write v2/{name}/*"))
        }
        None if family == recipes::auth::SUBSCRIPTIONS && !first.name().contains(&b'/') => {
            Err(format!("a subscription's name must follow its topic: write subscriptions/{name}/*"))
        }
        None => Ok(NameSet::One(first)),
        Some(_) if is_prefix || family != ResourceType::KV => {
            Err("only keys support ranges: write kv/FIRST to END".to_owned())
        }
        Some(end) if end.starts_with(KV_PREFIX) => Err(format!(
            "write the end of a range without {KV_PREFIX}; if the key itself starts with that, write {ESCAPED_KV_PREFIX}"
        )),
        Some("*") => Ok(NameSet::Range(first, None)),
        Some(end) => match key(family, end, false)? {
            end if end <= first => Err("the end of the range must sort after its first key".to_owned()),
            end => Ok(NameSet::Range(first, Some(end))),
        },
    }
}

fn key(family: ResourceType, name: &str, is_prefix: bool) -> Result<Key, String> {
    if name.contains('*') {
        return Err("* is allowed only at the end; write a literal * as %2A".to_owned());
    }
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit));
    if !name.split('%').skip(1).all(is_escape) {
        return Err("% starts an escape; write a literal % as %25".to_owned());
    }

    let bytes: Vec<u8> = percent_encoding::percent_decode_str(name).collect();
    Ok(match (family, str::from_utf8(&bytes)) {
        (ResourceType::KV | ResourceType::ANY, _) => Key::new(family, &bytes),
        (recipes::etcd_v2::RESOURCE_TYPE, Ok(path)) => {
            Key::new(family, path.trim_start_matches('/').as_bytes())
        }
        // Normalize the name in the same way as the names in requests.
        (_, Ok(name)) => match if is_prefix { fold_prefix(name) } else { fold(name) } {
            folded if folded.is_empty() && !name.is_empty() => {
                return Err("the name consists only of invisible characters".to_owned());
            }
            folded => Key::new(family, folded.as_bytes()),
        },
        (_, Err(_)) => return Err("only keys can have names that are not valid UTF-8".to_owned()),
    })
}

#[must_use]
pub fn text(rule: &Rule) -> String {
    let verbs: Vec<_> = rule.verbs.iter().map(|verb| VERBS[verb as usize]).collect();
    let family = rule.names.first().resource_type();
    let word = if family == ResourceType::ANY { "*" } else { recipes::resource_type_name(family) };
    let first = escaped(rule.names.first());

    let names = match &rule.names {
        _ if family == ResourceType::AUTH => first,
        NameSet::Prefix(_)
            if first.is_empty() && matches!(family, ResourceType::ANY | ResourceType::CLUSTER) =>
        {
            word.to_owned()
        }
        NameSet::One(_) => format!("{word}/{first}"),
        NameSet::Prefix(_) => format!("{word}/{first}*"),
        NameSet::Range(start, end) if *end == Key::after_prefix(start.as_bytes()) => {
            format!("{word}/{first}*")
        }
        NameSet::Range(_, None) if first.is_empty() => format!("{word}/*"),
        NameSet::Range(_, None) => format!("{word}/{first} to *"),
        NameSet::Range(_, Some(end)) => match escaped(end) {
            end if end.starts_with(KV_PREFIX) => {
                format!("{word}/{first} to {}", end.replacen(KV_PREFIX, ESCAPED_KV_PREFIX, 1))
            }
            end => format!("{word}/{first} to {end}"),
        },
    };
    format!("{} {names}", verbs.join(","))
}

/// Converts a rule to its JSON type. Returns `None` if one of its names is not valid UTF-8.
#[must_use]
pub fn structured(rule: &Rule) -> Option<api::Rule> {
    let name = |key: &Key| str::from_utf8(key.name()).ok().map(str::to_owned);
    let family = rule.names.first().resource_type();
    let first = name(rule.names.first())?;

    let granted = Verb::ALL.into_iter().filter(|verb| rule.verbs.has(*verb) || rule.verbs.has(Verb::Admin));
    let mut data = api::Rule::default();
    data.verbs = granted.map(|verb| VERBS[verb as usize].to_owned()).collect();
    data.family = if family == ResourceType::ANY { "*" } else { recipes::resource_type_name(family) }.into();

    match &rule.names {
        NameSet::One(_) => data.name = Some(first),
        NameSet::Prefix(_) => data.prefix = Some(first),
        // etcd clients grant a prefix as a range.
        NameSet::Range(start, end) if *end == Key::after_prefix(start.as_bytes()) => {
            data.prefix = Some(first);
        }
        NameSet::Range(_, None) if matches!(&*first, "" | "\0") => data.prefix = Some(String::new()),
        NameSet::Range(_, None) => data.start = Some(first),
        NameSet::Range(_, Some(end)) => {
            data.start = Some(first);
            data.end = Some(name(end)?);
        }
    }
    Some(data)
}

/// Formats the rule that would grant a permission.
#[must_use]
pub fn permission_text(need: &RequiredPermission) -> String {
    let names = match &need.names {
        // A list of all keys starts at the smallest key, a zero byte.
        NameSet::Range(start, None) if start.name() == [0] => NameSet::all(start.resource_type()),
        names => names.clone(),
    };
    text(&need.verb.on(names).into())
}

fn escaped(key: &Key) -> String {
    let mut text = String::new();
    for chunk in key.name().utf8_chunks() {
        for it in chunk.valid().chars() {
            if it.is_control() || it.is_whitespace() || matches!(it, '%' | '*' | '"') {
                let _ = it.encode_utf8(&mut [0; 4]).bytes().try_for_each(|byte| write!(text, "%{byte:02X}"));
            } else {
                text.push(it);
            }
        }
        let _ = chunk.invalid().iter().try_for_each(|byte| write!(text, "%{byte:02X}"));
    }
    text
}

#[cfg(test)]
mod tests;
