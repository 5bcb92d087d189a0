import io.github.fencelock.Client;
import io.github.fencelock.Fencelock;
import io.github.fencelock.FencelockException;
import io.github.fencelock.Lease;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.Id;
import org.hibernate.cfg.Configuration;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

public class InHibernate {
  @Entity(name = "invoice")
  public static class Invoice {
    @Id private int id;
    private int total;

    public int getTotal() {
      return total;
    }

    public void setTotal(int total) {
      this.total = total;
    }
  }

  public static void main(String[] arguments) throws InterruptedException {
    var source = new DriverManagerDataSource(System.getenv("JDBC_URL"));
    var configuration = new Configuration().addAnnotatedClass(Invoice.class);
    configuration.getProperties().put("hibernate.connection.datasource", source);
    try (EntityManagerFactory factory = configuration.buildSessionFactory();
        Client locks = Fencelock.connect(source.getUrl())) {
      var transactions = new TransactionTemplate(new JpaTransactionManager(factory));
      Serving.serve(() -> {
        try (EntityManager entityManager = factory.createEntityManager()) {
          // One persistence context for the whole request, as with spring.jpa.open-in-view.
          TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(entityManager));
          entityManager.find(Invoice.class, 17);
          Lease lease = locks.lock("invoice-17").acquire();
          try {
            transactions.executeWithoutResult(status -> {
              Invoice invoice = entityManager.find(Invoice.class, 17);
              entityManager.refresh(invoice);
              invoice.setTotal(invoice.getTotal() + 5);
              entityManager.createNativeQuery("SELECT fencelock.check(?1, ?2)")
                  .setParameter(1, lease.getName())
                  .setParameter(2, lease.getFence())
                  .getSingleResult();
            });
          } finally {
            try {
              lease.close();
            } catch (FencelockException ignored) {
              // The commit decides, not the release.
            }
          }
        }
      });
    }
  }
}
