package personal

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
)

// Payload is a payload that is about to be stored.
type Payload struct {
	// Data is replaced by the sealed envelope. The bytes that it referred to are not changed.
	Data *[]byte
	// Owner is what readers pass to [CheckOwner].
	Owner uuid.UUID
	// Tenant is required in a store with tenants, and ignored in any other.
	Tenant string
	// Derived means that the values were copied from stored data. Those of a forgotten subject are then erased, where
	// they would otherwise be refused with [ErrForgotten].
	Derived bool
	// Refusal, if set, receives the error that Derived has prevented.
	Refusal *error
}

// Seal encrypts envelopes. A sealed one is encrypted again for its new owner and tenant.
func (k Keys) Seal(ctx context.Context, payloads []Payload) error {
	stored := make([][]string, len(payloads))
	for i, p := range payloads {
		var err error
		if stored[i], err = k.storedSubjects(p); err != nil {
			return err
		}
	}
	subjects := slices.Concat(stored...)
	slices.Sort(subjects)
	subjects = slices.Compact(subjects)
	keys, err := use(k, func(s Source) (map[string]Key, error) { return s.WriteKeys(ctx, subjects) })
	if err != nil {
		return err
	}
	for i, p := range payloads {
		if err := k.seal(p, stored[i], keys); err != nil {
			return err
		}
	}
	return nil
}

// storedSubjects returns the subjects under which the store holds the keys of p.
func (k Keys) storedSubjects(p Payload) (subjects []string, _ error) {
	var e envelope
	var prefix string
	if k.Tenants {
		prefix = p.Tenant + "/"
	}
	if !e.parse(*p.Data) {
		return nil, errMalformed
	} else if prefix == "/" {
		return nil, errors.New("privacy: the store has tenants, but a payload with personal values has none: use daybook.WithTenant")
	}
	for range e.count {
		stored, _ := e.next()
		_, subject := e.split(stored)
		if CheckSubject(string(subject)) != nil {
			return nil, errMalformed
		} else if err := CheckSubject(prefix + string(subject)); err != nil {
			return nil, fmt.Errorf("privacy: %w, including the %d bytes of %q: use a shorter ID", err, len(prefix), prefix)
		}
		subjects = append(subjects, prefix+string(subject))
	}
	return subjects, nil
}

func (k Keys) seal(p Payload, subjects []string, keys map[string]Key) error {
	var e envelope
	if !e.parse(*p.Data) {
		return errMalformed
	}
	data := binary.AppendUvarint(slices.Concat([]byte(magic), []byte{kindSealed}, k.id[:], p.Owner[:]), uint64(e.count))
	if k.Tenants {
		data[kindAt] = kindTenant
	}
	for _, subject := range subjects {
		data = append(data, Needle(subject)...)
	}
	data = appendChunk(appendChunk(data, e.body), e.slots)
	header := len(data)
	for _, stored := range subjects {
		subject, secret, err := e.open()
		if err != nil {
			return err
		}
		var ciphertext []byte
		if key := keys[stored]; key != nil {
			if ciphertext, err = key.Encrypt(secret, data[:header]); err != nil {
				return fmt.Errorf("privacy: encrypt: %w", err)
			}
		} else if blank := len(secret) == 0 || secret[0] == 1; !blank && (!p.Derived || p.Refusal != nil) {
			err := fmt.Errorf("%w: %q takes no new personal values: give a returning person a new subject", ErrForgotten, subject)
			if !p.Derived {
				return err
			}
			*p.Refusal = err
		}
		data = appendChunk(data, ciphertext)
	}
	*p.Data = appendChecksum(data)
	return nil
}

// Reveal returns the codec's bytes of an envelope, and the subjects whose values are erased in them. Other data is
// returned as it is.
func Reveal(data []byte) (plain []byte, forgotten []string, err error) { return reveal(data, "") }

// RevealExcept is [Reveal] as if one more of its [Subjects] were forgotten.
func RevealExcept(data []byte, subject string) (plain []byte, err error) {
	plain, _, err = reveal(data, subject)
	return plain, err
}

func reveal(data []byte, except string) (plain []byte, forgotten []string, err error) {
	if !IsEnvelope(data) {
		return data, nil, nil
	}
	var e envelope
	if !e.parse(data) {
		return nil, nil, errMalformed
	}
	values := make([]opened, 0, 2)
	for range e.count {
		ahead := e
		stored, _ := ahead.next()
		subject, secret, err := e.open()
		if err != nil {
			return nil, nil, err
		}
		if len(secret) == 0 || except != "" && string(stored) == except {
			values, forgotten = append(values, opened{forgotten: string(subject)}), append(forgotten, string(subject))
		} else {
			values = append(values, opened{reader: reader{rest: secret[1:]}})
		}
	}
	plain, err = e.splice(make([]byte, 0, len(data)-subjectsAt), values)
	return plain, forgotten, err
}

// open is next with the secret decrypted, and without the tenant. The secret of a forgotten subject is empty.
func (e *envelope) open() (subject, secret []byte, err error) {
	if subject, secret = e.next(); e.sealed() {
		secret, err = e.decrypt(subject, secret)
	}
	_, subject = e.split(subject)
	return subject, secret, err
}

// decrypt returns nil if the subject is forgotten.
func (e *envelope) decrypt(subject, ciphertext []byte) ([]byte, error) {
	// The cached key is out of date if the payload was written after an erasure or a failover.
	for _, cached := range [...]bool{true, false} {
		key, err := use(e.keys(), func(s Source) (Key, error) { return s.ReadKey(subject, cached) })
		if key == nil || err != nil {
			return nil, err
		}
		if secret, err := key.Decrypt(ciphertext, e.header); err == nil {
			return secret, nil
		}
	}
	return nil, fmt.Errorf("%w: the values of subject %q fail authentication", ErrTampered, subject)
}

// Equal reports whether two payloads have the same content.
func Equal(stored, other []byte) (bool, error) {
	if bytes.Equal(stored, other) {
		return true, nil
	}
	stored, _, err := Reveal(stored)
	if err == nil {
		other, _, err = Reveal(other)
	}
	return err == nil && bytes.Equal(stored, other), err
}
