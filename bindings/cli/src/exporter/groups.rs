//! Sorts locks into the groups of `--group`.

/// The group of locks that match no rule. The client libraries use the same name.
const DEFAULT: &str = "default";
/// The longest name of a group, in bytes, as for the lock option `group`.
const MAX_NAME_LEN: usize = 64;
const QUOTES: [char; 2] = ['\'', '"'];

/// One `--group NAME=PATTERN`.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    group: String,
    pattern: String,
}

impl Rule {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some((group, _)) if group.contains(['*', '?']) => {
                Err("write the group's name first, and then the pattern: 'orders=order-*'".into())
            }
            Some((group, pattern)) if group.trim() != group || pattern.trim() != pattern => {
                Err("write no spaces around the name and the pattern: 'orders=order-*'".into())
            }
            Some((_, pattern)) if pattern.starts_with(QUOTES) && pattern.ends_with(QUOTES) => {
                Err("the quotes would be part of the pattern; leave them out".into())
            }
            Some((_, pattern)) if is_list(pattern) => Err("give --group once for each pattern: \
                --group 'orders=a-*' --group 'orders=b-*'; for such a character in a name, write ?"
                .into()),
            Some((group, pattern))
                if (1..=MAX_NAME_LEN).contains(&group.len()) && !pattern.is_empty() =>
            {
                Ok(Self { group: group.to_owned(), pattern: pattern.to_owned() })
            }
            _ => Err(format!(
                "write a name of 1 to {MAX_NAME_LEN} bytes and a pattern: 'orders=order-*'"
            )),
        }
    }
}

/// Whether a pattern looks like a list of patterns, which would match none of the intended locks.
fn is_list(pattern: &str) -> bool {
    pattern.contains(',') || ["*|", "*;", "* "].iter().any(|joint| pattern.contains(joint))
}

/// All rules, in the order of the command line.
#[derive(Debug)]
pub(super) struct Groups(Vec<Rule>);

impl Groups {
    pub(super) fn new(rules: Vec<Rule>) -> Self {
        Self(rules)
    }

    /// Returns the name of each group. A group with several patterns appears several times.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|rule| rule.group.as_str()).chain([DEFAULT])
    }

    pub(super) fn of(&self, lock: &str) -> &str {
        let rule = self.0.iter().find(|rule| fencelock::matches(&rule.pattern, lock));
        rule.map_or(DEFAULT, |rule| &rule.group)
    }
}
