package retry

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/safetext"
)

const (
	maxTexts     = 20
	maxTextBytes = 1000 // bytes
	// maxErrors ends the walk through errors that wrap themselves.
	maxErrors = 200
)

// Chain returns the texts of err and of everything that it wraps, joined errors as well, outermost first: at most 20, each
// of at most 1,000 bytes, valid UTF-8 without NUL, and none twice in a row. Of a longer chain it has the beginning and
// the innermost. It is nil for nil.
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

// maxStoredBytes is what a text may be that stands for itself, in bytes.
const maxStoredBytes = 10_000

// Text makes a text what PostgreSQL stores: valid UTF-8 without NUL, of at most 10,000 bytes.
func Text(text string) string { return safetext.Truncate(text, maxStoredBytes) }

// walk visits err and what it wraps, outermost first. last says that an error wraps nothing.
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

// safeUnwrap, safeText and safeSQLState call methods that users wrote, of values that may be nil pointers. A failure is written
// down also when it cannot describe itself.
func safeUnwrap(err error) (wrapped []error) {
	defer func() {
		if recover() != nil {
			wrapped = nil
		}
	}()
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
			text = fmt.Sprintf("(a %T that cannot say what it is)", err)
		}
	}()
	return err.Error()
}

func safeSQLState(err error) (state string) {
	defer func() {
		if recover() != nil {
			state = ""
		}
	}()
	if e, ok := err.(interface{ SQLState() string }); ok { //nolint:errorlint // of this error, not of one that it wraps
		return e.SQLState()
	}
	return ""
}
