// Package validation calls the optional method Validate of an application's commands.
package validation

import (
	"errors"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
)

// Validator is a command that checks its own fields. The receiver may be a value or a pointer.
type Validator interface{ Validate() error }

// Check validates the command that pointer points to. It returns nil unless the command is a [Validator].
func Check(pointer any) error {
	if v, ok := pointer.(Validator); ok {
		return v.Validate()
	}
	return nil
}

// AfterLookup returns the error of an invalid command for which no first outcome was found. err is the error of that lookup,
// or nil. It prevails if there may be an outcome, because invalid would say that the command has had no effect.
func AfterLookup(invalid, err error) error {
	if err == nil || errors.Is(err, eventstore.ErrInvalid) || errors.Is(err, eventstore.ErrNoTenant) || errors.Is(err, eventstore.ErrUnknownTenant) {
		return invalid
	}
	return err
}

// CheckCopy calls [Check] for a copy of command, which must not be nil.
func CheckCopy(command any) error {
	pointer := reflect.New(reflect.TypeOf(command))
	pointer.Elem().Set(reflect.ValueOf(command))
	return Check(pointer.Interface())
}
