// The adapter's side of the line protocol (bench/README.md), for C.
#ifndef SERVE_H
#define SERVE_H

// The three moments of a section, of CLOCK_MONOTONIC, in ns: the call of acquire, its return, the
// call of release.
struct section {
  long long requested, acquired, released;
};

struct contender {
  const char *name, *operations;
  void (*hold)(const char *), (*wait)(const char *), (*release)(const char *);
  // The functions below are NULL unless `operations` names them.
  // Runs one scope that does not wait for its release.
  void (*scope)(const char *lock);
  // Runs `tasks` tasks concurrently, each with `sections` pairs on new names.
  void (*flight)(const char *prefix, int tasks, int sections);
  // Runs waiters on one lock, each for one section. Calls say_waiting when all have started.
  void (*crowd)(const char *lock, int waiters, struct section *sections);
  // Acquires `leases` leases, which are renewed until `drop`.
  void (*keep)(const char *lock, int leases, int ttl_ms);
  // Releases the kept leases, and returns how many were lost.
  int (*drop)(void);
};

[[noreturn]] void die(const char *format, ...);
long long now_ns(void);
void say_waiting(void);
// Answers requests until the end of the input.
void serve(const struct contender *contender);

#endif
