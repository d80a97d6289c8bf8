// Package pgsql holds the schema names, error codes and connection handling that Daybook's PostgreSQL packages share.
//
// Statements run in the query mode of the application's pool. In the modes exec and simple_protocol, pgx encodes an
// argument by its Go type alone. Pass UUID arrays as []pgtype.UUID or []string, and JSON as a string. The QueryRow
// callback of a batch must call Scan.
package pgsql
