package keydetail

import (
	"bytes"
	"context"

	"github.com/google/uuid"
)

type digestKey struct{}

type keyedDigest struct {
	key    string
	digest []byte
}

// WithDigest returns a context in which the command with key is a part of the HTTP request that has digest.
func WithDigest(ctx context.Context, key string, digest []byte) context.Context {
	return context.WithValue(ctx, digestKey{}, keyedDigest{key, digest})
}

// DigestOf returns the digest that [WithDigest] has given to key, or nil.
func DigestOf(ctx context.Context, key string) []byte {
	if d, _ := ctx.Value(digestKey{}).(keyedDigest); d.key == key {
		return d.digest
	}
	return nil
}

// digestVersion is the UUID version of a stored call that has a digest. RFC 9562 leaves its layout to applications.
const digestVersion = 8

// StoredCall returns the form in which the call of a claim is stored. With a digest, its first half is a keyed hash of
// that digest, and its random second half still identifies the call. The form must not change.
func StoredCall(secret []byte, key string, call uuid.UUID, digest []byte) uuid.UUID {
	if digest != nil {
		copy(call[:8], Hash(secret, "", key, digest)) // the scope changes if the store becomes a tenant
		call[6] = call[6]&0x0f | digestVersion<<4
	}
	return call
}

// DigestsDiffer reports whether two results of [StoredCall] both have a digest, but not the same one.
func DigestsDiffer(a, b uuid.UUID) bool {
	return a.Version() == digestVersion && b.Version() == digestVersion && !bytes.Equal(a[:8], b[:8])
}
