package pgsql

import (
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// LimitOnlyLockWaits is for a pool whose statements cannot run in a [MaintenanceTx], such as REINDEX CONCURRENTLY. They
// may take any time, but wait at most limit for a lock or for an older transaction. Behind a pooler, it does nothing.
func LimitOnlyLockWaits(cfg *pgxpool.Config, limit time.Duration) {
	setIfDirect(cfg, fmt.Sprintf(`(
SELECT count(set_config(name, CASE name WHEN 'lock_timeout' THEN '%d' ELSE '0' END, false))
  FROM unnest(`+timeoutSettings+`) name WHERE current_setting(name, true) IS NOT NULL)`, limit.Milliseconds()))
}
