package pgserver_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

func availableSource(name string, closed *int) pgserver.Source {
	return pgserver.Source{Name: name, Open: func(context.Context) (pgserver.Handle, error) {
		return pgserver.Handle{
			URL: "postgres://u:secret@h/" + name, Detail: "detail of " + name,
			Close: func() error { *closed++; return nil },
		}, nil
	}}
}

func failingSource(name string, err error) pgserver.Source {
	return pgserver.Source{Name: name, Open: func(context.Context) (pgserver.Handle, error) {
		return pgserver.Handle{}, err
	}}
}

func mustNotOpen(t *testing.T, name string) pgserver.Source {
	return pgserver.Source{Name: name, Open: func(context.Context) (pgserver.Handle, error) {
		t.Errorf("source %s was opened after the search should have ended", name)
		return pgserver.Handle{}, errors.New("opened")
	}}
}

func TestFindReturnsFirstAvailable(t *testing.T) {
	t.Parallel()
	closed := 0
	found, err := pgserver.Find(t.Context(),
		failingSource("A", &pgserver.UnavailableError{Reason: "not set"}),
		failingSource("B", &pgserver.UnavailableError{Reason: "no binaries"}),
		availableSource("C", &closed), mustNotOpen(t, "D"))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := found.String(), "PostgreSQL: C, detail of C; skipped A: not set; skipped B: no binaries"; got != want {
		t.Errorf("String()\n got %q\nwant %q", got, want)
	}
	if found.URL() != "postgres://u:secret@h/C" {
		t.Errorf("got URL %q, want that of source C", found.URL())
	}
	for range 2 {
		if err := found.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if closed != 1 {
		t.Errorf("closed %d times, want once", closed)
	}
}

func TestFindStopsAtAnError(t *testing.T) {
	t.Parallel()
	cause := errors.New("does not answer")
	_, err := pgserver.Find(t.Context(), failingSource("A", cause), mustNotOpen(t, "B"))
	if !errors.Is(err, cause) || err.Error() != "pgserver: A: does not answer" {
		t.Fatalf("got %v, want the error of source A", err)
	}
}

func TestFindWithoutServerListsRemedies(t *testing.T) {
	t.Parallel()
	_, err := pgserver.Find(t.Context(),
		failingSource("DAYBOOK_TEST_DATABASE_URL", &pgserver.UnavailableError{Reason: "not set"}),
		failingSource("temporary server", &pgserver.UnavailableError{Reason: "none"}))
	var none *pgserver.NoServerError
	if !errors.As(err, &none) || len(none.Skipped) != 2 {
		t.Fatalf("got %#v, want a NoServerError with two sources", err)
	}
	for _, want := range []string{
		"DAYBOOK_TEST_DATABASE_URL: not set", "temporary server: none",
		"apt-get install postgresql", "container engine", "DAYBOOK_TEST_DATABASE_URL=postgres://",
		"a role that may create databases", "/postgres",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error lacks %q:\n%v", want, err)
		}
	}
	_, err = pgserver.Find(t.Context(), failingSource("DAYBOOK_DATABASE_URL", &pgserver.UnavailableError{Reason: "not set"}))
	for _, want := range []string{"a role that may create schemas", "DAYBOOK_DATABASE_URL=postgres://user:password@127.0.0.1:5432/daybook"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error for DAYBOOK_DATABASE_URL lacks %q:\n%v", want, err)
		}
	}
}

func TestFindCancelled(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := pgserver.Find(ctx, mustNotOpen(t, "A")); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want context.Canceled", err)
	}
}

func TestFromEnv(t *testing.T) {
	const name = "DAYBOOK_TEST_ONLY_URL"
	open := pgserver.FromEnv(name).Open

	t.Setenv(name, "")
	var unavailableErr *pgserver.UnavailableError
	if _, err := open(t.Context()); !errors.As(err, &unavailableErr) || unavailableErr.Reason != "not set" {
		t.Errorf("unset variable: got %v, want an UnavailableError", err)
	}

	for _, url := range []string{
		"postgres://u:topsecret@127.0.0.1:1/db",       // closed port
		"postgres://u:topsecret@127.0.0.1:notaport/x", // invalid URL
	} {
		t.Setenv(name, url)
		_, err := open(t.Context())
		if err == nil || errors.As(err, &unavailableErr) {
			t.Errorf("%s: a set but unusable URL must end the search, got %v", url, err)
			continue
		}
		if strings.Contains(err.Error(), "topsecret") {
			t.Errorf("the error contains the password: %v", err)
		}
	}
}
