package upcast

import (
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
)

// OldCodeTag is the key of the struct tag that declares what a release does if it lacks the field.
const OldCodeTag = "oldcode"

// OldCode is the value of that tag. It is empty for a field without one.
type OldCode string

// The values of [OldCode].
const (
	Wait   OldCode = "wait"   // old code treats a payload with a value in the field as a newer version
	Ignore OldCode = "ignore" // old code reads the payload without the field
)

// A codec adds these members to the root of a payload. They are no fields, and their names are stored.
const (
	// WaitMember lists the paths of the fields that are tagged [Wait] and have a value. It is part of the payload, because
	// readers get no headers, and a catalog has no database to ask.
	WaitMember = "$wait"
	// ZonesMember names the time zones of a command in JSON.
	ZonesMember = "$zones"
)

// IsAnnotation reports whether name is that of such a member.
func IsAnnotation(name string) bool { return name == WaitMember || name == ZonesMember }

// Use says what a payload is stored as.
type Use uint8

// The values of [Use].
const (
	Plain     Use = iota // the value alone
	AsEvent              // with [WaitMember]
	AsCommand            // with [WaitMember], and with the zones of its times
)

// Annotator is a codec that stores more than the value for some uses.
type Annotator interface{ For(Use) Codec }

// For returns the variant of codec for a use, or codec if it has none.
func For(codec Codec, use Use) Codec {
	if a, ok := codec.(Annotator); ok {
		return a.For(use)
	}
	return codec
}

// CheckNeeded returns an error that matches [ErrNewerVersion] if old code must not ignore one of the dropped fields.
func CheckNeeded(dropped []Dropped) error {
	if i := slices.IndexFunc(dropped, func(d Dropped) bool { return d.Needed }); i >= 0 {
		return fmt.Errorf("%w: it has a value in the field %q, which this program lacks and must not ignore: deploy the code that wrote it",
			ErrNewerVersion, dropped[i].String())
	}
	return nil
}

// ownedTypes has a flag for each stored name and Go type. It is process-wide, like the catalogs that share such a type.
var ownedTypes sync.Map // ownedKey -> *atomic.Bool

type ownedKey struct {
	name   string
	goType reflect.Type
}

// SetChain gives t its chain.
func (t *Type) SetChain(c *Chain) {
	flag, _ := ownedTypes.LoadOrStore(ownedKey{t.Name, c.GoType()}, new(atomic.Bool))
	t.Chain, t.owned = c, flag.(*atomic.Bool)
}

// Own records that an aggregate declares these types, in this program or in another. Every catalog that has one of them then reads it in full, or
// waits. Any other Go type of those events is a consumer's subset, which never waits for a field.
func (ts Types) Own() {
	for _, t := range ts {
		if t.owned != nil {
			t.owned.Store(true)
		}
	}
}

// Owned reports whether [Types.Own] has been called for the name and Go type of t.
func (t *Type) Owned() bool { return t.owned != nil && t.owned.Load() }
