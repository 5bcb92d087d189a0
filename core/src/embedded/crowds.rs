//! Keeps the number of a lock's waiters or sharers, once they are too many to count at each request.
//!
//! The number is in the table `meta`, under `waiter:NAME` or `sharer:NAME`, until it is 0. Triggers
//! keep it, so it also follows the writes of older clients. Other locks write nothing extra.

/// How many rows of one lock make a crowd.
const MIN_CROWD: usize = 128;

/// Returns the statements that create the triggers of the table `waiter` or `sharer`.
pub(super) fn triggers(table: &str) -> String {
    let rows = format!("FROM {table} WHERE name = NEW.name");
    let [new, old] = ["NEW", "OLD"].map(|row| format!("'{table}:' || {row}.name"));
    let known = format!("(SELECT CAST(value AS INTEGER) FROM meta WHERE key = {new})");
    // A renewal replaces its row, which fires only the trigger of the insert.
    format!(
        "CREATE TRIGGER IF NOT EXISTS {table}_added BEFORE INSERT ON {table}
         WHEN CASE WHEN EXISTS (SELECT 1 {rows} AND token = NEW.token) THEN 0
             ELSE coalesce({known} > 0, (SELECT count(*) {rows}) >= {MIN_CROWD}) END
         BEGIN
             INSERT OR REPLACE INTO meta
             VALUES ({new}, coalesce({known}, (SELECT count(*) {rows})) + 1);
         END;
         CREATE TRIGGER IF NOT EXISTS {table}_removed AFTER DELETE ON {table}
         WHEN EXISTS (SELECT 1 FROM meta WHERE key = {old}) BEGIN
             UPDATE meta SET value = value - 1 WHERE key = {old};
             DELETE FROM meta WHERE key = {old} AND value = '0';
         END"
    )
}
