package pgserver

import (
	"context"
	"fmt"
	"io"
	"os"
)

// These environment variables hold a server's URL. Tests never use RunVariable, because its database may hold real
// data.
const (
	RunVariable  = "DAYBOOK_DATABASE_URL"
	TestVariable = "DAYBOOK_TEST_DATABASE_URL"
)

// AnnouncedVariable suppresses the line that [ForRun] prints. A parent process that has already printed it sets the
// variable to 1.
const AnnouncedVariable = "DAYBOOK_SERVER_ANNOUNCED"

// RunSources returns the sources that programs use: DAYBOOK_DATABASE_URL, the user's persistent server, and a
// persistent container.
func RunSources() []Source {
	return []Source{FromEnv(RunVariable), Persistent(PersistentOptions{}), PersistentContainer(PersistentOptions{})}
}

// ForRun finds the database for a command or example, using [RunSources]. It prints one line to out that describes the
// chosen server and the skipped sources.
//
// Do not print the URL, which contains the password. Call release when the program is done. It leaves a persistent
// server running for the next command. On a [*NoServerError], the caller should print the error and exit with status 1.
func ForRun(ctx context.Context, out io.Writer) (url string, release func(), err error) {
	found, err := Find(ctx, RunSources()...)
	if err != nil {
		return "", nil, err
	}
	if os.Getenv(AnnouncedVariable) != "1" {
		fmt.Fprintln(out, found)
	}
	// None of these sources has anything to release, so Close cannot fail.
	return found.URL(), func() { _ = found.Close() }, nil
}
