package pgsql

import "github.com/jackc/pgx/v5/pgconn"

// Code returns the SQLSTATE by which to classify err. It differs from err.Code where the server's code hides the cause.
func Code(err *pgconn.PgError) string {
	switch {
	case err.Code == "08P01" && err.Routine == "pq_getmsgend":
		// In simple_protocol mode, a NUL byte in an argument ends the query text early. The connection is healthy.
		return "22021" // character_not_in_repertoire, as in the other modes
	case err.Code == "0A000" && err.Routine == "call_bool_check_hook":
		// A standby rejects BEGIN READ WRITE.
		return "25006" // read_only_sql_transaction
	}
	return err.Code
}
