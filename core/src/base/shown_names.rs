//! Keeps passwords out of errors and logs if a program gives its URL in place of a lock's name.

/// Whether a text has a password, as `scheme://user:password@host` or in a parameter.
pub fn has_password(text: &str) -> bool {
    let login = text.split_once(":/").and_then(|(_, rest)| rest.rsplit_once('@'));
    let mut parameters = text.split(['?', '&', ',', ';', ' ']).skip(1);
    login.is_some_and(|(login, _)| login.contains(':'))
        || parameters.any(|it| it.to_ascii_lowercase().starts_with("password="))
}

/// Returns a lock's name, or a placeholder if it has a password.
pub(crate) fn shown_name(lock: &str) -> &str {
    if has_password(lock) { "<URL>" } else { lock }
}

#[cfg(test)]
mod tests {
    use crate::base::error::Error;

    #[test]
    fn an_error_does_not_show_a_name_with_a_password() {
        for name in ["redis://:secret@host", "host:6380,password=secret,ssl=True"] {
            let error = Error::closed().at(name);
            assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
        }
        assert_eq!(Error::closed().at("https://host/a@b").lock(), Some("https://host/a@b"));
    }
}
