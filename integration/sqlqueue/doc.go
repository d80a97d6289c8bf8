// Package sqlqueue tests package outbox/sqlqueue against a PostgreSQL server of its own.
package sqlqueue
