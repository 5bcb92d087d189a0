// Measures a lock, and prints what was measured.
#include <fencelock.h>
#include <stdio.h>

// Pass the values to your library for metrics here.
static void print(void *file, const fencelock_series *series) {
  fprintf(file, "%s", series->instrument->name);
  for (size_t i = 0; i < series->attribute_count; i++)
    fprintf(file, " %s=%s", series->attributes[i].name, series->attributes[i].text);
  for (size_t i = 0; i < series->value_count; i++)
    fprintf(file, " %g", series->values[i]);
  fprintf(file, "\n");
}

int main(void) {
  fencelock_client *client = NULL;
  fencelock_options *options = NULL;
  fencelock_lease *lease = NULL;
  fencelock_measure(1, NULL);
  if (fencelock_connect(NULL, NULL, &client, NULL) != FENCELOCK_OK)
    return 1;
  fencelock_options_new(&options, NULL);
  fencelock_options_set_group(options, "invoices", FENCELOCK_AUTO_LENGTH, NULL);
  int32_t status =
      fencelock_acquire(client, "invoice-17", FENCELOCK_AUTO_LENGTH, 5000, options, &lease, NULL);
  fencelock_lease_free(lease);
  fencelock_options_free(options);
  fencelock_client_close(client, NULL);
  fencelock_client_free(client);
  fencelock_take_measurements(print, stdout, NULL); // a service does this every second
  return status;
}
