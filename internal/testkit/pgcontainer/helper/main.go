// Helper starts a PostgreSQL container for a test process that does not link testcontainers. It prints one line of JSON,
// a [pgserver.HelperResult], and runs until its standard input ends. See package pgtest.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"

	"github.com/daybook-go/daybook/internal/testkit/pgcontainer"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

func main() {
	go func() {
		h, err := pgcontainer.Run(context.Background())
		result := pgserver.HelperResult{URL: h.URL, Detail: h.Detail}
		if err != nil {
			result.Error = err.Error()
			_, result.Unavailable = errors.AsType[*pgserver.UnavailableError](err)
		}
		if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
			log.Fatal(err)
		}
	}()
	// The input ends when the test process exits, even if it is killed.
	_, _ = io.Copy(io.Discard, os.Stdin)
}
