package io.github.fencelock.libraries;

import org.springframework.boot.jdbc.autoconfigure.JdbcConnectionDetails;

/** The bean by which Testcontainers and Docker Compose name a database. */
record Details(String getJdbcUrl, String getUsername, String getPassword) implements JdbcConnectionDetails {}
