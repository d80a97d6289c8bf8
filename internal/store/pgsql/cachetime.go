package pgsql

import (
	"fmt"
	"time"
)

// TestCacheSetting names a setting that shortens, to a number of milliseconds, how long processes cache keys and tenants.
// Only tests set it, on a whole database and before its first connection, because those who cache and those who wait
// for caches to expire must agree.
const TestCacheSetting = "daybook.test_cache_ms"

// CacheTimeSQL returns an SQL expression for a cache time in nanoseconds: usual, unless [TestCacheSetting] is shorter.
func CacheTimeSQL(usual time.Duration) string {
	return fmt.Sprintf("least(%d, nullif(current_setting('%s', true), '')::bigint * 1000000)", usual, TestCacheSetting)
}
