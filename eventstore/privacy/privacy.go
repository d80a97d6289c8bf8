// Package privacy encrypts personal fields with a key per person, so that destroying the key erases them from an
// immutable log. This is known as crypto-shredding. Package erasure destroys the key and removes the remaining copies.
//
// Tag the fields of events, saga states and queued commands:
//
//	type Registered struct {
//		Customer string    `privacy:"subject"`
//		Email    string    `privacy:"personal"`
//		Born     time.Time `privacy:"personal"`
//		Erased   bool      `privacy:"erased"`
//	}
//
// Give the App a master key, and call App.Forget to erase a person:
//
//	app := daybook.New(pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset("keyset.json")}})
//	status, err := app.Forget(ctx, "42", "support", "ticket 7")
//
// The in-memory store and the test kits need no keys.
//
// # Tags
//
//	subject                 identifies the person, for this struct and for nested structs without their own subject
//	personal                is encrypted as a whole, and can have any type that the codec stores
//	personal,subject=Field  belongs to the person identified by another field of the same struct
//	personal,unique         gives a value that is no string its own erased value per subject; also takes subject=Field
//	erased                  an optional bool that decoding sets once the subject is forgotten; also takes subject=Field
//	public                  is not personal, although it looks like a copy of a personal field
//
// An App rejects any other value of the privacy tag.
//
// A subject is a string, an integer or a value with MarshalText, and must not be zero. It is never encrypted or erased,
// so use an opaque ID that is unique in the whole store. Stream IDs, keys and metadata are not encrypted either.
//
// # Erased values
//
// After an erasure, personal strings decode as [ErasedFor] their subject, and other values as zero. Structs and pointers
// hold erased values, and slices and maps are nil. A unique number, time, UUID or byte string is derived from the subject,
// so that it can be a key.
package privacy

import "github.com/daybook-go/daybook/internal/privacy/personal"

// ErasedFor returns the value of the personal strings of a forgotten subject: "[erased]" and up to 13 letters and digits,
// which derive from the subject. Two forgotten people therefore never share a key.
func ErasedFor(subject string) string { return personal.ErasedFor(subject) }

// IsErased reports whether text is the erased value of any subject. A user could enter such a text, so add a field tagged
// privacy:"erased" if you need to be certain.
func IsErased(text string) bool { return personal.IsErased(text) }

var (
	// ErrUnavailable means that the key table or the KMS failed. Workers wait until the keys are available again.
	ErrUnavailable = personal.ErrUnavailable
	// ErrNoKeys means that the process has not opened the store's keys. It also matches [ErrUnavailable].
	ErrNoKeys = personal.ErrNoKeys
	// ErrTampered means that an encrypted payload or its key was changed, removed, or copied from another row.
	ErrTampered = personal.ErrTampered
	// ErrForgotten means that a write has personal values of a forgotten subject. Zero and erased values are accepted.
	ErrForgotten = personal.ErrForgotten
)
