"""What exists once for each process: threads, greenlet hubs, forks and the exit."""
