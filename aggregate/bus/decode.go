package bus

import (
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Upcasters migrates commands that were stored before the type changed. The steps are [eventstore.RenameField],
// [eventstore.DropField] and [eventstore.Upcast]. A version above 1 is recorded in Command.ContentType.
//
// Without a step, a command that has an unknown field and lacks a known one fails with an [*InvalidCommandError],
// because the field may have been renamed. [Config.StrictFields] selects which absent fields count. A command of a
// newer version fails the same way, and its error also matches [eventstore.ErrNewerVersion].
func Upcasters(steps ...eventstore.TypeOption) TypeOption {
	return func(c *typeConfig) { c.upcasters = append(c.upcasters, steps...) }
}

// decode returns the payload encoded in data, and the stored fields that the Go type lacks.
func (r *route) decode(contentType string, data []byte) (payload any, unknown []upcast.Dropped, err error) {
	base, version := stored.ParseContentType(contentType)
	switch codec, ok := r.codecFor(base); {
	case !ok:
		return nil, nil, fmt.Errorf("its content type %s has no codec: send %s", quoteShort(contentType), stored.ContentType(r.chain))
	case codec == eventstore.JSON && r.codec != eventstore.JSON: // sent by another system, which may add or omit fields
		payload, _, err = r.chain.Decode(codec, version, data)
	default:
		payload, unknown, err = stored.Decode(r.chain, codec, version, data)
		// Without StrictFields, only strong evidence of a renamed field is an error, and never for JSON.
		if e := stored.EvidenceOf(err); e > 0 && !r.strict && (e < stored.Strong || codec == eventstore.JSON) {
			err = nil
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("decode: %w", err)
	}
	return payload, unknown, nil
}

// StoredTypes returns the Go type, codec and upcasters of each registered command, by wire name. It exists for the
// start-up checks of package daybook. Applications use [Bus.Types].
func (b *Bus) StoredTypes() map[string]*upcast.Chain {
	chains := map[string]*upcast.Chain{}
	for name, r := range b.routes.Load().byName {
		chains[name] = r.chain
	}
	return chains
}

// CheckStored decodes a stored command without executing it, and returns the fields that its Go type lacks. It exists
// for the dispatcher of package commands, which leaves such a command to a newer release. Applications do not need it.
func (b *Bus) CheckStored(name, contentType string, data []byte) (unknown []upcast.Dropped, err error) {
	r, known := b.routes.Load().byName[name]
	if !known {
		return nil, &UnknownCommandError{Type: name, reason: "register one with bus.Handle or daybook.Command"}
	}
	defer recoverDecodePanic(&err)
	_, unknown, err = r.decode(contentType, data)
	return unknown, err
}

// recoverDecodePanic, when deferred, converts a panic in a codec or an upcaster into an error.
func recoverDecodePanic(err *error) {
	if value := recover(); value != nil {
		*err = fmt.Errorf("decode: panic with a value of type %T", value)
	}
}
