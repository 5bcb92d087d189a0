package io.github.fencelock.libraries;

import org.springframework.boot.autoconfigure.jdbc.JdbcConnectionDetails;

/** The bean by which Testcontainers and Docker Compose name a database. */
record Details(String getJdbcUrl, String getUsername, String getPassword) implements JdbcConnectionDetails {}
