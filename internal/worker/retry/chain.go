package retry

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

const (
	maxTexts     = 20
	maxTextBytes = 1000 // bytes
	// maxErrors ends the walk through errors that wrap themselves.
	maxErrors = 200

	maxStoredBytes = 10_000
)

// Chain returns the texts of err and of all errors that it wraps or joins, outermost first, without consecutive
// duplicates. It returns at most 20 texts: of a longer chain, the first 19 and the last. Each is valid UTF-8 without
// NUL, and at most 1,000 bytes long. Nothing is redacted. Chain(nil) is nil.
func Chain(err error) []string {
	var texts []string
	walk(err, func(err error, _ bool) {
		text := safetext.Truncate(safeText(err), maxTextBytes)
		switch n := len(texts); {
		case n > 0 && texts[n-1] == text:
		case n < maxTexts:
			texts = append(texts, text)
		case texts[n-2] != text:
			texts[n-1] = text
		}
	})
	return texts
}

// StorableText makes text safe to store in PostgreSQL: valid UTF-8 without NUL, and at most 10,000 bytes long.
func StorableText(text string) string { return safetext.Truncate(text, maxStoredBytes) }

// walk visits err and the errors that it wraps, outermost first. An innermost error is one that wraps nothing.
func walk(err error, visit func(err error, innermost bool)) {
	left := maxErrors
	var step func(error)
	step = func(err error) {
		if err == nil || left == 0 {
			return
		}
		left--
		wrapped := safeUnwrap(err)
		visit(err, len(wrapped) == 0)
		for _, w := range wrapped {
			step(w)
		}
	}
	step(err)
}

// safeUnwrap, safeText and safeSQLState call methods of user errors, which may be nil pointers. They recover from
// panics, so that the failure can still be recorded.
func safeUnwrap(err error) (wrapped []error) {
	defer func() { _ = recover() }()
	switch e := err.(type) { //nolint:errorlint // this is how a chain is walked
	case interface{ Unwrap() error }:
		if w := e.Unwrap(); w != nil {
			return []error{w}
		}
	case interface{ Unwrap() []error }:
		for _, w := range e.Unwrap() {
			if w != nil {
				wrapped = append(wrapped, w)
			}
		}
	}
	return wrapped
}

func safeText(err error) (text string) {
	defer func() {
		if recover() != nil {
			// Fingerprint hashes this text, so it must not change.
			text = fmt.Sprintf("(a %T that cannot say what it is)", err)
		}
	}()
	return err.Error()
}

func safeSQLState(err error) string {
	defer func() { _ = recover() }()
	if e, ok := err.(interface{ SQLState() string }); ok { //nolint:errorlint // walk visits the wrapped errors
		return e.SQLState()
	}
	return ""
}
