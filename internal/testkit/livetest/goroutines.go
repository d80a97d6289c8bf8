package livetest

import (
	"testing"

	"go.uber.org/goleak"
)

// Goroutines returns a function that waits until all goroutines started after this call have ended. It ignores the reader
// that pgx starts during a slow write, which stays until the connection is next used. The test must not be parallel.
func Goroutines(t testing.TB) (wait func()) {
	before := goleak.IgnoreCurrent()
	reader := goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead")
	return func() {
		t.Helper()
		var err error
		Eventually(t, "new goroutines end", func() bool {
			err = goleak.Find(before, reader)
			return err == nil
		}, func() string { return err.Error() })
	}
}
