package preflight

import (
	"errors"
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// mistakes prints joined errors as a list.
type mistakes struct{ joined error }

// ListMistakes returns one error that lists the reasons not to start, or nil if all errs are nil.
func ListMistakes(errs ...error) error {
	if joined := errors.Join(errs...); joined != nil {
		return mistakes{joined}
	}
	return nil
}

func (m mistakes) Error() string {
	return strings.ReplaceAll("daybook: cannot start:\n"+m.joined.Error(), "\n", "\n  - ")
}

func (m mistakes) Unwrap() error { return m.joined }

// several holds the independent refusals of one check. A rehearsal reports each as a part of its own.
type several []error

func (s several) Error() string   { return errors.Join(s...).Error() }
func (s several) Unwrap() []error { return s }

// orNil returns s as an error, or nil if it is empty.
func (s several) orNil() error {
	if len(s) == 0 {
		return nil
	}
	return s
}

// ExplainDenied adds the remedy to an error about missing database privileges.
func ExplainDenied(err error) error {
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return fmt.Errorf("%w: migrate as the schema's owner, and give the service's role the privileges from `daybook grants`", err)
	}
	return err
}
