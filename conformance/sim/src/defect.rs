//! Bugs that tests plant outside the client, to show that a check can fail.

/// A bug in a script or in the program that uses the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Redis runs a script with a part replaced.
    Script {
        /// The script's name, or `guard` for all scripts.
        name: &'static str,
        /// The part that is replaced.
        from: &'static str,
        /// Its replacement.
        to: &'static str,
    },
    /// The credentials function always returns the first password.
    PasswordKept,
    /// The credentials function puts the password into the text of its failure.
    PasswordInFailure,
    /// The results of the credentials function never reach the client.
    CredentialsNotPassed,
    /// A watch doesn't say which leader it knows.
    KnownLeaderOmitted,
    /// The first watch call is made, and no further one.
    WatchNotContinued,
    /// A watch is abandoned, and not cancelled.
    WatchNotCancelled,
    /// A campaign has the opposite of its `outlast_outage`, if that is this value.
    OutlastInverted(bool),
}
