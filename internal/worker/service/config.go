package service

import (
	"errors"
	"fmt"
)

// ConfigErrors collects configuration errors, so that all are reported together.
type ConfigErrors struct {
	Prefix string // begins each message, except those passed to Add
	errs   []error
}

// Add records err unless it is nil.
func (f *ConfigErrors) Add(err error) { f.errs = append(f.errs, err) }

// Addf records a formatted error.
func (f *ConfigErrors) Addf(format string, args ...any) {
	f.Add(fmt.Errorf("%s%w", f.Prefix, fmt.Errorf(format, args...)))
}

// Require records a formatted error unless ok is true.
func (f *ConfigErrors) Require(ok bool, format string, args ...any) {
	if !ok {
		f.Addf(format, args...)
	}
}

// Err joins the recorded errors. It is nil if there are none.
func (f *ConfigErrors) Err() error { return errors.Join(f.errs...) }

// NonNegative checks a field for which 0 selects the default def.
func NonNegative[T ~int | ~int32 | ~int64](f *ConfigErrors, field string, value, def T) {
	f.Require(value >= 0, "%s: %v: must be positive, or 0 for %v", field, value, def)
}

// InRange checks that a field lies in [low, high] or is 0, which selects the default def.
func InRange[T ~int | ~int32 | ~int64](f *ConfigErrors, field string, value, low, high, def T) {
	f.Require(value == 0 || low <= value && value <= high, "%s: %v: must be between %v and %v, or 0 for %v", field, value, low, high, def)
}
