package pgserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
)

// Source is one way to obtain a server.
type Source struct {
	// Name identifies the source in messages.
	Name string
	// Open returns a server. An [*UnavailableError] makes [Find] try the next source. Any other error ends the search.
	Open func(ctx context.Context) (Handle, error)
}

// Handle is a server that a [Source] has opened.
type Handle struct {
	// URL is the connection URL, password included.
	URL string
	// Detail describes the server for display. It contains no password.
	Detail string
	// Close releases the server. It is nil if there is nothing to release.
	Close func() error
}

// HelperResult is the result of a [Source] that was opened in a helper process.
type HelperResult struct {
	URL, Detail string // as in Handle
	Error       string
	Unavailable bool // the error was an [*UnavailableError]
}

// UnavailableError reports that a source cannot provide a server.
type UnavailableError struct{ Reason string }

func (e *UnavailableError) Error() string { return e.Reason }

func unavailable(format string, args ...any) error {
	return &UnavailableError{Reason: fmt.Sprintf(format, args...)}
}

// SkippedSource names a source that was unavailable, and the reason.
type SkippedSource struct{ Source, Reason string }

// Found is the result of [Find]. Its methods, except Close, are safe for concurrent use.
type Found struct {
	// Source is the name of the source that provided the server.
	Source string
	// Skipped lists the sources that were tried before it, in order.
	Skipped []SkippedSource

	handle Handle
}

// URL returns the connection URL, password included.
func (f *Found) URL() string { return f.handle.URL }

// String describes the server and the skipped sources on one line. It contains no password.
func (f *Found) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "PostgreSQL: %s, %s", f.Source, f.handle.Detail)
	for _, r := range f.Skipped {
		fmt.Fprintf(&b, "; skipped %s: %s", r.Source, r.Reason)
	}
	return b.String()
}

// Close releases the server. Further calls do nothing.
func (f *Found) Close() error {
	closer := f.handle.Close
	f.handle.Close = nil
	if closer == nil {
		return nil
	}
	return closer()
}

// NoServerError reports that every source was unavailable.
type NoServerError struct{ Skipped []SkippedSource }

// Error returns several lines: the reason for each source, and the remedies.
func (e *NoServerError) Error() string {
	var b strings.Builder
	b.WriteString("pgserver: no PostgreSQL server was found")
	variable := "DAYBOOK_DATABASE_URL"
	for _, r := range e.Skipped {
		fmt.Fprintf(&b, "\n  %s: %s", r.Source, r.Reason)
		if strings.HasPrefix(r.Source, "DAYBOOK_") {
			variable = r.Source
		}
	}
	role, database := "a role that may create schemas", "daybook"
	if variable == TestVariable { // each test creates its own database
		role, database = "a role that may create databases", "postgres"
	}
	fmt.Fprintf(&b, `
Do one of the following:
  - install PostgreSQL %d or newer; its binaries are enough, no server needs to run:
      Debian, Ubuntu  apt-get install postgresql
      Fedora          dnf install postgresql-server
      Alpine          apk add postgresql
      macOS           brew install postgresql@17
  - start a container engine (Docker or Podman)
  - set %s to the URL of a server, with %s:
      %s=postgres://user:password@127.0.0.1:5432/%s`, minMajor, variable, role, variable, database)
	return b.String()
}

// Find opens the sources in order and returns the first server. It returns a [*NoServerError] if all are unavailable.
func Find(ctx context.Context, sources ...Source) (*Found, error) {
	var skipped []SkippedSource
	for _, s := range sources {
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("pgserver: find: %w", err)
		}
		h, err := s.Open(ctx)
		if err == nil {
			return &Found{Source: s.Name, Skipped: skipped, handle: h}, nil
		}
		var unavailableErr *UnavailableError
		if !errors.As(err, &unavailableErr) {
			return nil, fmt.Errorf("pgserver: %s: %w", s.Name, err)
		}
		skipped = append(skipped, SkippedSource{Source: s.Name, Reason: unavailableErr.Reason})
	}
	return nil, &NoServerError{Skipped: skipped}
}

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
