// Package validation calls the optional method Validate of an application's commands.
package validation

import "reflect"

// Validator is a command that checks its own fields. The receiver may be a value or a pointer.
type Validator interface{ Validate() error }

// Check validates the command that pointer points to. It returns nil unless the command is a [Validator].
func Check(pointer any) error {
	if v, ok := pointer.(Validator); ok {
		return v.Validate()
	}
	return nil
}

// CheckCopy calls [Check] for a copy of command, which must not be nil.
func CheckCopy(command any) error {
	pointer := reflect.New(reflect.TypeOf(command))
	pointer.Elem().Set(reflect.ValueOf(command))
	return Check(pointer.Interface())
}
