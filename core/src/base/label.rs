//! The label of a holder or waiter that was given none.

use std::sync::Arc;

use super::options::MAX_LABEL_BYTES;
use super::platform::Platform;

/// Names this host and process, as in `web-1 pid=4711`; empty if the platform does not know both.
///
/// The label has two words, as scripts count the columns of `fencelock ls`. It is not `host:pid`,
/// which the followers of an election could take for an address.
pub(crate) fn default_label(platform: &Platform) -> Arc<str> {
    format_label((platform.host_name)().as_deref(), (platform.process_id)()).into()
}

fn format_label(host: Option<&str>, process_id: Option<u32>) -> String {
    let host = host.filter(|host| !host.is_empty());
    let Some((host, id)) = host.zip(process_id) else { return String::new() };
    let process = format!(" pid={id}");
    // PostgreSQL refuses a label with a letter that the database's encoding lacks.
    let letters = host.chars().map(|letter| if letter.is_ascii_graphic() { letter } else { '?' });
    letters.take(MAX_LABEL_BYTES - process.len()).chain(process.chars()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_is_two_words_of_ascii() {
        assert_eq!(format_label(Some("web-1.shop"), Some(7)), "web-1.shop pid=7");
        assert_eq!(format_label(Some("Zoë's Mac\n"), Some(7)), "Zo?'s?Mac? pid=7");
    }

    #[test]
    fn a_long_host_name_is_cut_and_the_process_stays() {
        let label = format_label(Some(&"h".repeat(253)), Some(u32::MAX));
        assert_eq!(label, "h".repeat(113) + " pid=4294967295");
        assert_eq!(label.len(), MAX_LABEL_BYTES);
    }

    #[test]
    fn the_label_is_empty_without_a_host_or_a_process() {
        assert_eq!(format_label(None, Some(7)), "");
        assert_eq!(format_label(Some(""), Some(7)), "");
        assert_eq!(format_label(Some("web-1"), None), "");
    }
}
