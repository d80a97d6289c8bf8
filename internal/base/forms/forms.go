// Package forms describes the encodings by which a store recognizes a repeated command across releases.
package forms

import "iter"

// Encodings are the forms that one command has in releases whose types differ only in zero fields or in their order.
type Encodings struct {
	// Data is the command as it was sent.
	Data []byte
	// Stable is equal in all those releases. It is nil if the codec has no such form.
	Stable []byte
	// Whole is set if Stable also lacks the fields that a release has added, and has them. It is compared, but not stored.
	Whole []byte
	// Earlier yields Data, and then what it may have been before the type gained fields. A store consults it only for a
	// key that was stored without Stable, and stops at the form that matches. It may be nil.
	Earlier iter.Seq[[]byte]
}
