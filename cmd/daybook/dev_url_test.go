package main

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
)

func TestDevURLRefusesAnUnclearDatabase(t *testing.T) {
	t.Parallel()
	for want, flags := range map[string][]string{
		"--module is empty":    {"--module="},
		"give one of them":     {"--module=example.com/shop", "--shared"},
		"leave out --database": {"--shared"},
		"of the local server":  {"--module=example.com/shop"},
	} {
		_, err := run(t, append([]string{"dev", "url", "--database=not a URL"}, flags...)...)
		apptest.WantError(t, err, want)
	}
}
