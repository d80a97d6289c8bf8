package bus

import (
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/aggregate"
)

// ChecksVersion declares that the handler of a [WithoutKey] type enforces [Command.Expected]: with Repository.Handle or
// [aggregate.Transact], by passing it on in [IfVersion] or Write.Expected, or by comparing it. Without this option, a
// command of such a type that expects a version fails with [aggregate.ErrMisuse] before its handler runs.
func ChecksVersion() TypeOption { return func(c *typeConfig) { c.checksVersion = true } }

// refuseVersion returns an error if the handler may ignore an expected version. A handler with a key cannot, because it
// must call Handle or Transact.
func (r *route) refuseVersion() error {
	if !r.withoutKey || r.info.Pure || r.checksVersion {
		return nil
	}
	return fmt.Errorf("bus: command %s: %w: its handler is registered WithoutKey and may ignore IfVersion or If-Match: "+
		"send it without a version, or enforce the version in the handler and pass bus.ChecksVersion()", quoteShort(r.name), aggregate.ErrMisuse)
}

// RefuseVersion returns the error of a command of goType that expects a version. It is nil for an unknown type.
func (b internals) RefuseVersion(goType reflect.Type) error {
	if r, known := b.routes.Load().byType[goType]; known {
		return r.refuseVersion()
	}
	return nil
}
