// Package failover tests Daybook across the promotion of a streaming standby, with and without lost commits, and across a
// point-in-time recovery. The tests start their own PostgreSQL servers on 127.0.0.1 and need pg_basebackup.
package failover
