//! Turns the table of a lock's options into types, and reads the values that bindings give by name.

use std::sync::Arc;
use std::time::Duration;

use crate::base::error::{Error, Result};
use crate::base::expiry::{Expiry, StoredToken};

/// Defines `LockSettings` and `LockOptions` from the rows of the table.
macro_rules! lock_options {
    ($($(#[$doc:meta])* $name:ident: $setting:ty => $type:ty = $default:expr;)*) => {
        /// The options that a program has given, for bindings. The others keep their defaults.
        #[derive(Clone, Debug, Default)]
        pub struct LockSettings {
            $($(#[$doc])* pub $name: $setting,)*
        }

        impl LockSettings {
            /// Sets the option with this name. Its range is checked with the lock.
            ///
            /// # Errors
            ///
            /// `InvalidArgument` for an unknown name, or a value of another type.
            pub fn set(&mut self, name: &str, value: OptionValue<'_>) -> Result<()> {
                match name {
                    $(stringify!($name) => self.$name = Setting::read(name, value)?,)*
                    _ => return Err(unknown_option(name, &[$(stringify!($name)),*])),
                }
                Ok(())
            }
        }

        /// The options of a lock.
        #[derive(Clone, Debug)]
        #[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
        pub(crate) struct LockOptions {
            $($(#[$doc])* pub(crate) $name: $type,)*
            /// True for the outer leases of `linger`, which the client holds on behalf of its
            /// callers. No warnings are logged about these leases.
            pub(crate) is_outer: bool,
            /// For a job that runs once: how long it is remembered that the job was done.
            pub(crate) once: Option<Duration>,
        }

        impl Default for LockOptions {
            fn default() -> Self {
                Self { $($name: $default,)* is_outer: false, once: None }
            }
        }

        impl LockOptions {
            fn apply_each(&mut self, settings: &LockSettings) {
                $(self.$name.apply(&settings.$name);)*
            }
        }
    };
}
pub(super) use lock_options;

/// The value of an option that is given by name.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "the bytes may be a secret")]
pub enum OptionValue<'a> {
    /// A time in ms, a count, or 0 or 1 for a flag.
    Number(f64),
    /// A text in UTF-8, or the bytes of a token.
    Bytes(&'a [u8]),
}

impl<'a> OptionValue<'a> {
    fn number(self, name: &str, advice: &'static str, is_valid: fn(f64) -> bool) -> Result<f64> {
        match self {
            Self::Number(number) if is_valid(number) => Ok(number),
            _ => Err(Error::invalid(format!("{name} can't have this value"), advice)),
        }
    }

    fn millis(self, name: &str) -> Result<f64> {
        self.number(name, "give a time of 0 or more ms, as a number", |ms| ms >= 0.0)
    }

    fn bytes(self, name: &str) -> Result<&'a [u8]> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            Self::Number(_) => Err(Error::invalid(format!("{name} is a number"), "give a text")),
        }
    }
}

pub(super) fn unknown_option(name: &str, known: &[&str]) -> Error {
    let what = format!("a lock has no option {name:?}, only {}", known.join(", "));
    Error::invalid(what, "check the name, and the version of fencelock")
}

/// The type of an option in `LockSettings`.
pub(super) trait Setting: Sized {
    fn read(name: &str, value: OptionValue<'_>) -> Result<Self>;
}

impl<T: Setting> Setting for Option<T> {
    fn read(name: &str, value: OptionValue<'_>) -> Result<Self> {
        T::read(name, value).map(Some)
    }
}

impl Setting for bool {
    fn read(name: &str, value: OptionValue<'_>) -> Result<Self> {
        Ok(value.number(name, "give 0 or 1", |flag| [0.0, 1.0].contains(&flag))? != 0.0)
    }
}

impl Setting for u32 {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
    fn read(name: &str, value: OptionValue<'_>) -> Result<Self> {
        let count = value.number(name, "give a whole number", |count| count.fract() == 0.0)?;
        // A negative count becomes the maximum, so that its error names the option's range.
        Ok(if count < 0.0 { Self::MAX } else { count as Self })
    }
}

impl Setting for Duration {
    fn read(name: &str, value: OptionValue<'_>) -> Result<Self> {
        Ok(Self::try_from_secs_f64(value.millis(name)? / 1000.0).unwrap_or(Self::MAX))
    }
}

impl Setting for Expiry {
    fn read(name: &str, value: OptionValue<'_>) -> Result<Self> {
        // `Expiry::check` refuses a negative time, and names the range.
        value.number(name, "give a time in ms, as a number", |_| true).map(Self::from_millis)
    }
}

impl Setting for String {
    fn read(name: &str, value: OptionValue<'_>) -> Result<Self> {
        let text = str::from_utf8(value.bytes(name)?).map(Self::from);
        text.map_err(|_| Error::invalid(format!("{name} is not UTF-8"), "give a text in UTF-8"))
    }
}

impl Setting for StoredToken {
    fn read(name: &str, value: OptionValue<'_>) -> Result<Self> {
        value.bytes(name).map(Self::from)
    }
}

/// The type of an option in `LockOptions`, which takes the value of a setting if it has one.
pub(super) trait Apply<S> {
    fn apply(&mut self, setting: &S);
}

/// Implements [`Apply`] for `setting => option`, with the conversion of a given value.
macro_rules! apply {
    ($([$($generics:tt)*] $setting:ty => $type:ty: $convert:expr;)*) => {$(
        impl<$($generics)*> Apply<Option<$setting>> for $type {
            fn apply(&mut self, setting: &Option<$setting>) {
                if let Some(value) = setting.as_ref().map($convert) {
                    *self = value;
                }
            }
        }
    )*};
}

apply! {
    [T: Clone] T => T: T::clone;
    [T: Clone] T => Option<T>: |value| Some(value.clone());
    [] String => Arc<str>: |text| text.as_str().into();
    [] String => Option<Arc<str>>: |text| Some(text.as_str().into());
}

impl Apply<bool> for bool {
    fn apply(&mut self, setting: &bool) {
        *self |= setting;
    }
}

#[cfg(test)]
mod tests {
    use super::super::{LockOptions, LockSettings};
    use super::OptionValue::{Bytes, Number};
    use super::*;

    fn options_of(given: &[(&str, OptionValue<'_>)]) -> Result<LockOptions> {
        let (mut settings, mut options) = (LockSettings::default(), LockOptions::default());
        given.iter().try_for_each(|&(name, value)| settings.set(name, value))?;
        options.set(&settings);
        options.check().map(|()| options)
    }

    #[test]
    fn options_are_set_by_name_and_the_others_keep_their_defaults() {
        let options = options_of(&[
            ("ttl", Number(1.0)),
            ("ttl", Number(1500.0)),
            ("max_hold", Number(f64::INFINITY)),
            ("confirm_release", Number(0.0)),
            ("slots", Number(3.0)),
            ("label", Bytes(b"me")),
            ("group", Bytes(b"default")),
        ])
        .unwrap();
        assert_eq!(options.ttl, Duration::from_millis(1500), "the last value counts");
        assert_eq!((options.max_hold, options.slots), (Some(Duration::MAX), Some(3)));
        assert_eq!((&*options.label, options.group), ("me", None));
        assert!(options.renew && !options.confirm_release && !options.shared);
    }

    #[test]
    fn a_wrong_name_or_value_is_refused_with_advice() {
        for (name, value, expected) in [
            ("tll", Number(1.0), "no option \"tll\", only ttl, renew,"),
            ("ttl", Bytes(b"10"), "ttl can't have this value; give a time"),
            ("max_hold", Number(-1.0), "max_hold can't have this value; give a time"),
            ("linger", Number(f64::NAN), "linger can't have this value; give a time"),
            ("renew", Number(2.0), "renew can't have this value; give 0 or 1"),
            ("slots", Number(2.5), "slots can't have this value; give a whole number"),
            ("min_replicas", Number(-1.0), "0 to 100"),
            ("label", Number(1.0), "label is a number; give a text"),
            ("group", Bytes(b"\xff"), "group is not UTF-8"),
        ] {
            let message = options_of(&[(name, value)]).unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
