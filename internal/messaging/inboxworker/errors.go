package inboxworker

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// ShutdownError reports that the handler did not return in time during shutdown. Its goroutine is still running, but
// its transaction can no longer commit. Make the handler respect its context. The only field is
//
//	Consumers []string // the inbox's name
type ShutdownError = consumer.ShutdownError

// NotInstalledError reports that Daybook's tables are missing from the inbox's database, or need a migration.
type NotInstalledError struct{ Inbox, Schema string }

// Error returns the inbox, the schema and the remedy.
func (e *NotInstalledError) Error() string {
	return fmt.Sprintf("inbox: %q: the tables of schema %q are missing or outdated: call postgres.Migrate or App.Migrate on the inbox's own database first", e.Inbox, e.Schema)
}
