package protobuf

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// maxReported bounds the unknown fields that are reported for one payload.
const maxReported = 32

// unknownFields inspects the bytes that proto.Unmarshal assigned to no field. They include values whose field changed
// its wire type, which would otherwise read as zero.
type unknownFields struct {
	dropped []upcast.Dropped
	err     error
}

func (u *unknownFields) visit(m protoreflect.Message) {
	u.inspect(m.Descriptor(), m.GetUnknown())
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		switch f := fields.Get(i); {
		case f.Message() == nil || !m.Has(f):
		case f.IsList():
			list := m.Get(f).List()
			for k := range list.Len() {
				u.visit(list.Get(k).Message())
			}
		case !f.IsMap():
			u.visit(m.Get(f).Message())
		case f.MapValue().Message() != nil:
			for _, value := range m.Get(f).Map().Range {
				u.visit(value.Message())
			}
		}
	}
}

func (u *unknownFields) inspect(message protoreflect.MessageDescriptor, raw []byte) {
	for len(raw) > 0 && u.err == nil {
		number, _, size := protowire.ConsumeField(raw)
		if u.err = protowire.ParseError(size); u.err != nil {
			return
		}
		raw = raw[size:]
		if f := message.Fields().ByNumber(number); f != nil {
			u.err = fmt.Errorf("field %s: the stored value does not fit %s: restore its type, or use Upcast", f.FullName(), f.Kind())
			return
		}
		found := upcast.Dropped{Path: fmt.Sprintf("#%d of %s", number, message.Name())}
		if !message.ReservedRanges().Has(number) && len(u.dropped) < maxReported && !slices.Contains(u.dropped, found) {
			u.dropped = append(u.dropped, found)
		}
	}
}
