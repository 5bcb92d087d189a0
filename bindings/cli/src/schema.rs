//! `fencelock postgres-schema`: the SQL for a database whose clients may not install the schema.

use clap::Args;

use crate::output::print;

/// The options of `fencelock postgres-schema`.
#[derive(Args, Debug)]
pub(crate) struct Schema {
    /// Let this role take locks; may be given several times
    #[arg(long, value_name = "ROLE")]
    grant: Vec<String>,
}

impl Schema {
    pub(crate) fn execute(self) -> u8 {
        fencelock::postgres_schema().lines().for_each(print);
        for role in self.grant {
            let role = format!("\"{}\"", role.replace('"', "\"\""));
            for permission in [
                "USAGE ON SCHEMA",
                "SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA",
                "EXECUTE ON ALL FUNCTIONS IN SCHEMA",
            ] {
                print(&format!("GRANT {permission} fencelock TO {role};"));
            }
        }
        0
    }
}
