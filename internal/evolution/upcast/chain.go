package upcast

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// ErrNewerVersion is exported as eventstore.ErrNewerVersion.
var ErrNewerVersion = errors.New("eventstore: schema version is newer than the code")

// NewerVersionError is exported as eventstore.NewerVersionError.
type NewerVersionError struct{ Stored, Known int }

// Error names both versions and the remedy.
func (e *NewerVersionError) Error() string {
	return fmt.Sprintf("it is stored in schema version %d, newer than %d of this program: deploy the code that wrote it", e.Stored, e.Known)
}

// Is matches [ErrNewerVersion].
func (e *NewerVersionError) Is(target error) bool { return target == ErrNewerVersion }

// Chain decodes every stored version of one payload type into the current Go type. It is safe for concurrent use, and
// only [Chain.Withhold] changes it.
//
// A payload is decoded only once. The target is the input type of the first Convert step that applies to its version,
// or the current type if there is none. Rename and Drop steps are applied during that decoding. The Convert steps then
// run on Go values.
type Chain struct {
	codecs   []Codec // the first codec writes new payloads
	steps    []Step
	versions []version // versions[0] is version 1

	withheld atomic.Pointer[[]string]
}

// version says how the payloads of one stored version are read.
type version struct {
	goType   reflect.Type
	read     Reader
	renames  Renames
	converts []Step
}

// NewChain validates steps and returns the chain that upcasts to goType. The steps may be in any order. codec writes
// new payloads. Stored payloads may have been written by codec or by one of others.
func NewChain(goType reflect.Type, codec Codec, steps []Step, others ...Codec) (*Chain, error) {
	return NewChainWith(reflectReader{goType}, goType, codec, steps, others...)
}

// NewChainWith is [NewChain] with a faster reader for goType.
func NewChainWith(read Reader, goType reflect.Type, codec Codec, steps []Step, others ...Codec) (*Chain, error) {
	c := &Chain{codecs: append([]Codec{codec}, others...), steps: slices.Clone(steps)}
	// A parent's path sorts before the paths of its fields, which addFieldSteps relies on.
	slices.SortFunc(c.steps, func(a, b Step) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(len(splitPath(a.Path)), len(splitPath(b.Path))), cmp.Compare(a.String(), b.String()))
	})
	byVersion, err := groupSteps(c.steps)
	if err != nil {
		return nil, err
	}
	v := version{goType: goType, read: read}
	c.versions = []version{v}
	errs := []error{personal.Check(codec, goType)}
	for _, group := range slices.Backward(byVersion) {
		var fieldSteps []Step
		for _, s := range group {
			if s.Kind == Convert {
				errs = append(errs, c.addConvert(&v, s))
			} else {
				fieldSteps = append(fieldSteps, s)
			}
		}
		errs = append(errs, c.addFieldSteps(&v, fieldSteps))
		c.versions = append(c.versions, v)
	}
	slices.Reverse(c.versions)
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return c, nil
}

// groupSteps groups sorted steps by version and checks that no version is left out.
func groupSteps(steps []Step) (groups [][]Step, err error) {
	for _, s := range steps {
		switch next := len(groups) + 1; {
		case s.From < 1:
			return nil, fmt.Errorf("%s: versions start at 1: pass the stored version that the step reads", s)
		case s.From > next:
			return nil, fmt.Errorf("%s: no step leads from version %d to %d: add that step, or pass %d, the stored version that this step reads", s, next, next+1, next)
		case s.From == next:
			groups = append(groups, nil)
		}
		groups[s.From-1] = append(groups[s.From-1], s)
	}
	return groups, nil
}

// addConvert makes s the first conversion of v. It returns an error if s does not fit the conversions that follow it.
func (c *Chain) addConvert(v *version, s Step) error {
	later := *v
	v.goType, v.read, v.converts = s.In, s.read, append([]Step{s}, v.converts...)
	switch {
	case s.convert == nil:
		return fmt.Errorf("%s: the function is nil: pass the conversion", s)
	case len(later.converts) > 0 && later.converts[0].From == s.From:
		return fmt.Errorf("%s and %s both read version %d: remove one, or give the later one the next version", later.converts[0], s, s.From)
	case s.Out != later.goType && len(later.converts) > 0:
		return fmt.Errorf("%s is followed by %s: return %s", s, later.converts[0], later.goType)
	case s.Out != later.goType:
		return fmt.Errorf("%s is the last Upcast: return %s, or add an Upcast that takes %s", s, later.goType, s.Out)
	case c.codecFor(s.In) == nil:
		return fmt.Errorf("%s: %w", s, checkType(c.Codec(), s.In))
	}
	return nil
}

// codecFor returns the first codec that can store t, or nil.
func (c *Chain) codecFor(t reflect.Type) Codec {
	for _, codec := range c.codecs {
		if checkType(codec, t) == nil {
			return codec
		}
	}
	return nil
}

// Version returns the current version, from 1.
func (c *Chain) Version() int { return len(c.versions) }

// GoType returns the Go type of the current version.
func (c *Chain) GoType() reflect.Type { return c.TypeAt(c.Version()) }

// Codec returns the codec that writes new payloads.
func (c *Chain) Codec() Codec { return c.codecs[0] }

// Codecs returns the codecs that can read stored payloads, beginning with [Chain.Codec]. The caller must not change them.
func (c *Chain) Codecs() []Codec { return c.codecs }

// Steps returns the steps, sorted by version. The caller must not change them.
func (c *Chain) Steps() []Step { return c.steps }

// TypeAt returns the Go type that payloads of a stored version are decoded into, or nil for a newer version.
func (c *Chain) TypeAt(stored int) reflect.Type {
	if stored > c.Version() {
		return nil
	}
	return c.at(stored).goType
}

func (c *Chain) at(stored int) *version { return &c.versions[max(stored, 1)-1] }

// Fingerprint returns a digest of the steps, or "" if there are none. It covers neither Go type names nor function
// bodies.
func (c *Chain) Fingerprint() string {
	var text []byte
	for _, s := range c.steps {
		text = fmt.Appendf(text, "%d %d %q %q\n", s.Kind, s.From, splitPath(s.Path), s.To)
	}
	return digest(text)
}

func digest(text []byte) string {
	if len(text) == 0 {
		return ""
	}
	return fmt.Sprintf("%.16x", sha256.Sum256(text))
}

// CheckVersion returns a [*NewerVersionError] if the stored version is newer than the current one.
func (c *Chain) CheckVersion(stored int) error {
	if stored > c.Version() {
		return &NewerVersionError{Stored: stored, Known: c.Version()}
	}
	return nil
}

// Decode returns a stored payload as a value of the current type. It also returns the stored fields that the Go type
// lacks and that no step renames or drops. Version 0 is read as 1.
func (c *Chain) Decode(codec Codec, stored int, data []byte) (any, []Dropped, error) {
	return c.Read(codec, stored, data, true)
}

// Read is like [Chain.Decode], but looks for dropped fields only if report is set.
func (c *Chain) Read(codec Codec, stored int, data []byte, report bool) (any, []Dropped, error) {
	if err := c.CheckVersion(stored); err != nil {
		return nil, nil, err
	}
	v := c.at(stored)
	value, dropped, err := v.read.Read(codec, data, v.renames, report)
	if err == nil && len(v.converts) > 0 {
		value, err = v.convert(value, nil)
	}
	return value, dropped, err
}

// convert turns a value of v.goType into the current type. See [Type.ReadParts] for prepare, which may be nil.
func (v *version) convert(value any, prepare func(any) any) (_ any, err error) {
	for i := range v.converts {
		s := &v.converts[i]
		if value, err = callRecovering(s.convert, value, prepare); err == nil && isNilPointer(value) {
			err = errNilResult
		}
		if err != nil {
			return nil, fmt.Errorf("upcast from schema version %d: %w", s.From, err)
		}
	}
	return value, nil
}

// callRecovering runs a user's function. A panic becomes an error, so that one old payload cannot crash every reader.
func callRecovering[T any](fn func(any) (T, error), value any, prepare func(any) any) (_ T, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	if prepare != nil {
		value = prepare(value)
	}
	return fn(value)
}

func isNilPointer(value any) bool {
	v := reflect.ValueOf(value)
	return v.Kind() == reflect.Pointer && v.IsNil()
}
