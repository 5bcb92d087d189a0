import org.flywaydb.core.Flyway;

/** Does what `flyway migrate` does, for the migrations in the folder sql. */
public final class Migrate {
  private Migrate() {}

  /** Takes the JDBC URL. */
  public static void main(String[] arguments) {
    Flyway.configure().dataSource(arguments[0], "app", "").locations("filesystem:sql").load().migrate();
  }
}
