package browse

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
	"google.golang.org/protobuf/encoding/protowire"
)

// msgpackReader converts value by value, which preserves the order of fields and allocates nothing for a false length.
type msgpackReader struct {
	*msgpack.Decoder
	rest *bytes.Buffer // the Decoder does not read ahead
}

func fromMsgpack(data []byte) ([]byte, error) {
	rest := bytes.NewBuffer(data)
	out, err := msgpackReader{msgpack.NewDecoder(rest), rest}.value(nil, 0)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	} else if err == nil && rest.Len() > 0 {
		err = errors.New("extra bytes after the value")
	}
	return out, err
}

func (r msgpackReader) value(out []byte, depth int) ([]byte, error) {
	switch c, err := r.PeekCode(); {
	case err != nil:
		return nil, err
	case depth > maxDepth:
		return nil, errDepth
	case msgpcode.IsFixedMap(c), c == msgpcode.Map16, c == msgpcode.Map32:
		return r.object(out, depth)
	case msgpcode.IsFixedArray(c), c == msgpcode.Array16, c == msgpcode.Array32:
		n, err := r.DecodeArrayLen()
		for out = append(out, '['); n > 0 && err == nil; n-- {
			out, err = r.value(out, depth+1)
			out = append(out, ',')
		}
		return closeList(out, ']'), err
	case msgpcode.IsString(c):
		text, err := r.take(r.DecodeBytesLen())
		return appendText(out, string(text)), err
	case msgpcode.IsBin(c):
		data, err := r.take(r.DecodeBytesLen())
		return appendBytes(out, data), err
	case msgpcode.IsExt(c):
		return r.extension(out)
	}
	scalar, err := r.DecodeInterface()
	switch scalar.(type) {
	case nil:
		return append(out, "null"...), err
	case float32, float64:
		return appendFloat(out, scalar), err
	}
	return fmt.Append(out, scalar), err
}

func (r msgpackReader) object(out []byte, depth int) ([]byte, error) {
	n, err := r.DecodeMapLen()
	for out = append(out, '{'); n > 0 && err == nil; n-- {
		var key []byte
		// Keys nest less deeply than values, because each level doubles their escapes.
		if key, err = r.value(nil, max(depth+1, maxDepth-2)); err == nil {
			out, err = r.value(appendKey(out, key), depth+1)
			out = append(out, ',')
		}
	}
	return closeList(out, '}'), err
}

func (r msgpackReader) extension(out []byte) ([]byte, error) {
	const timestamp = -1
	encoded := r.rest.Bytes()
	kind, size, err := r.DecodeExtHeader()
	data, err := r.take(size, err)
	if err != nil || kind != timestamp {
		return fmt.Appendf(out, `{"$ext":%d,"$hex":"%x"}`, kind, data), err
	}
	var t time.Time
	err = msgpack.Unmarshal(encoded, &t)
	return appendText(out, t.UTC().Format(time.RFC3339Nano)), err
}

// take reads the content that follows a length.
func (r msgpackReader) take(n int, err error) ([]byte, error) {
	if err != nil || n < 0 || n > r.rest.Len() {
		return nil, io.ErrUnexpectedEOF
	}
	return r.rest.Next(n), nil
}

func fromProtobuf(data []byte) ([]byte, error) {
	message, err := protobufMessage(data, 0)
	return fmt.Appendf(nil, `{"$protobuf":%s}`, message), err
}

// protobufMessage returns the wire values by field number. Names and types are not stored.
func protobufMessage(data []byte, depth int) ([]byte, error) {
	fields := map[protowire.Number][][]byte{}
	for len(data) > 0 {
		number, kind, size := protowire.ConsumeField(data)
		if size < 0 {
			return nil, errors.New("malformed protobuf field")
		}
		_, _, tag := protowire.ConsumeTag(data)
		fields[number] = append(fields[number], protobufValue(kind, data[tag:size], depth))
		data = data[size:]
	}
	out := []byte{'{'}
	for _, number := range slices.Sorted(maps.Keys(fields)) {
		format := `"%d":%s,`
		if len(fields[number]) > 1 {
			format = `"%d":[%s],`
		}
		out = fmt.Appendf(out, format, number, bytes.Join(fields[number], []byte(",")))
	}
	return closeList(out, '}'), nil
}

func protobufValue(kind protowire.Type, data []byte, depth int) []byte {
	const maxMessages = 16 // each level copies its content
	switch kind {
	case protowire.VarintType:
		n, _ := protowire.ConsumeVarint(data)
		return fmt.Append(nil, int64(n))
	case protowire.BytesType:
		data, _ = protowire.ConsumeBytes(data)
		// A newline is also the tag of field 1.
		if depth < maxMessages && (!isText(data) || bytes.HasPrefix(data, []byte("\n"))) {
			if message, err := protobufMessage(data, depth+1); err == nil {
				return message
			}
		}
		return appendOpaque(nil, data)
	}
	return fmt.Appendf(nil, `{"$hex":"%x"}`, data)
}
