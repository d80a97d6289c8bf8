package commands

import (
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/outbox"
)

// ShutdownError reports handlers that ignored the end of their context and are still running after Run has returned.
// The dispatcher's lease is released. If such a handler commits later, the next dispatcher finds the outcome under the
// idempotency key, so the command takes effect once.
type ShutdownError struct {
	// Commands holds the quoted type and the ID of each command.
	Commands []string
}

// Error names the commands and the remedy.
func (e *ShutdownError) Error() string {
	return fmt.Sprintf("commands: run: shut down: the handlers of %s ignore the end of their context and still run: make them return when ctx ends",
		strings.Join(e.Commands, ", "))
}

// NotInstalledError reports that tables of the store are missing; migrate the store. Its fields are:
//
//	Schema  string // the schema that was searched
//	Missing string // the first missing table
type NotInstalledError = outbox.NotInstalledError
