package codec

import (
	"bytes"
	"encoding"
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"

	"github.com/google/uuid"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

var (
	errTruncated      = errors.New("the data ends in the middle of a value")
	errTrailing       = errors.New("there is trailing data after the value")
	errLengthTooLarge = errors.New("an array or map declares more elements than the data can hold")
	errBadCode        = errors.New("the data is not a valid MessagePack value")
	errNilPayload     = errors.New("there is no value, only nil")
)

func (c *Msgpack) Unmarshal(data []byte, v any) error {
	_, err := c.UnmarshalFields(data, v, nil, false)
	return err
}

// decode decodes all of r's data into v.
func (c *Msgpack) decode(r *msgpackReader, v any) error {
	value, p, err := c.decodeTarget(v)
	if err != nil {
		return err
	}
	if p.shape == shapeStruct && len(r.data) > 0 && r.data[0] == codeNil {
		return errNilPayload
	}
	if err := r.decodeValue(p, value, 0); err != nil {
		return err
	}
	if r.pos != len(r.data) {
		return errTrailing
	}
	return nil
}

func mismatchError(p *plan, code byte) error {
	return &fieldError{reason: fmt.Sprintf("a stored %s does not fit %s", codeName(code), p.typ)}
}

// decodeValue decodes the next value into v, which must be zero.
func (r *msgpackReader) decodeValue(p *plan, v reflect.Value, depth int) error {
	code, err := r.peek()
	if err != nil {
		return err
	}
	if code == codeNil && p.shape != shapeMarshaler && p.shape != shapeWrapper {
		r.pos++
		v.SetZero()
		return nil
	}
	switch p.shape {
	case shapeBool:
		r.pos++
		if code != codeTrue && code != codeFalse {
			return mismatchError(p, code)
		}
		v.SetBool(code == codeTrue)
		return nil
	case shapeInt, shapeUint:
		return r.decodeInteger(p, v, code)
	case shapeFloat32, shapeFloat64:
		return r.decodeFloat(p, v, code)
	case shapeString:
		text, err := r.readBytes()
		if err != nil {
			return r.explainError(p, code, err)
		}
		v.SetString(string(text))
		return nil
	case shapeBytes:
		data, err := r.readBytes()
		if err != nil {
			return r.explainError(p, code, err)
		}
		cloned := make([]byte, len(data))
		copy(cloned, data)
		v.SetBytes(cloned)
		return nil
	case shapeByteArray:
		data, err := r.readBytes()
		if err != nil {
			return r.explainError(p, code, err)
		}
		if len(data) > v.Len() {
			return &fieldError{reason: fmt.Sprintf("%d stored bytes do not fit %s", len(data), p.typ)}
		}
		copy(v.Bytes(), data)
		return nil
	case shapeTime:
		var t time.Time
		if code == codeZonedTime {
			t, err = r.readZonedTime()
		} else {
			t, err = r.readTime()
		}
		if err != nil {
			return r.explainError(p, code, err)
		}
		*v.Addr().Interface().(*time.Time) = t
		return nil
	case shapeMarshaler:
		return r.decodeMarshaler(p, v, code, depth)
	case shapeWrapper:
		return r.decodeValue(p.elem, v.Field(0), depth)
	case shapePointer:
		v.Set(reflect.New(p.elem.typ))
		return r.decodeValue(p.elem, v.Elem(), depth)
	}
	if depth >= maxDepth {
		return errTooDeep
	}
	switch p.shape {
	case shapeStruct:
		return r.decodeStruct(p, v, code, depth+1)
	case shapeMap:
		return r.decodeMap(p, v, code, depth+1)
	case shapeSlice:
		return r.decodeSlice(p, v, code, depth+1)
	default:
		return r.decodeArray(p, v, code, depth+1)
	}
}

// explainError replaces errBadCode with a type mismatch for the value that starts with code. It returns other errors
// unchanged.
func (r *msgpackReader) explainError(p *plan, code byte, err error) error {
	if errors.Is(err, errBadCode) {
		return mismatchError(p, code)
	}
	return err
}

func (r *msgpackReader) decodeInteger(p *plan, v reflect.Value, code byte) error {
	n, negative, err := r.readInteger(code)
	if err != nil {
		return r.explainError(p, code, err)
	}
	fits := false
	if p.shape == shapeInt {
		signed := int64(n)
		if fits = (negative || n <= math.MaxInt64) && !v.OverflowInt(signed); fits {
			v.SetInt(signed)
		}
	} else if fits = !negative && !v.OverflowUint(n); fits {
		v.SetUint(n)
	}
	if !fits {
		return &fieldError{reason: fmt.Sprintf("a stored integer does not fit %s", p.typ)}
	}
	return nil
}

func (r *msgpackReader) decodeFloat(p *plan, v reflect.Value, code byte) error {
	switch code {
	case codeFloat32:
		raw, err := r.take(5)
		if err != nil {
			return err
		}
		v.SetFloat(float64(math.Float32frombits(uint32(bigEndian(raw[1:])))))
		return nil
	case codeFloat64:
		if p.shape == shapeFloat32 {
			return &fieldError{reason: fmt.Sprintf("a stored float of 64 bits does not fit %s", p.typ)}
		}
		raw, err := r.take(9)
		if err != nil {
			return err
		}
		v.SetFloat(math.Float64frombits(bigEndian(raw[1:])))
		return nil
	}
	n, negative, err := r.readInteger(code)
	if err != nil {
		return r.explainError(p, code, err)
	}
	exact := uint64(1) << 53
	if p.shape == shapeFloat32 {
		exact = 1 << 24
	}
	if size := n; negative && -int64(size) > int64(exact) || !negative && size > exact {
		return &fieldError{reason: fmt.Sprintf("a stored integer is not exact as %s", p.typ)}
	}
	if negative {
		v.SetFloat(float64(int64(n)))
	} else {
		v.SetFloat(float64(n))
	}
	return nil
}

func (r *msgpackReader) decodeStruct(p *plan, v reflect.Value, code byte, depth int) error {
	n, err := r.readLength(code, 0x80, codeMap16, 2)
	if err != nil {
		return r.explainError(p, code, err)
	}
	if r.report != nil || len(r.renames) > 0 && r.renames[p.typ] != nil {
		return r.decodeChangedStruct(p, v, n, depth)
	}
	next := 0
	for range n {
		name, err := r.readBytes()
		if err != nil {
			return fieldNameError(err)
		}
		// Stored fields are usually in struct order, so try the next field before the map.
		i := next
		if i >= len(p.fields) || p.fields[i].name != string(name) {
			known := false
			if i, known = p.byName[string(name)]; !known {
				r.sawUnknown = r.sawUnknown || depth > 1 || string(name) != upcast.WaitMember
				if err := r.skip(depth); err != nil {
					return err
				}
				continue
			}
		}
		next = i + 1
		f := &p.fields[i]
		if err := r.decodeValue(f.plan, fieldOf(v, f), depth); err != nil {
			return prependPath("."+f.goName, err)
		}
	}
	return nil
}

func fieldNameError(err error) error {
	if errors.Is(err, errBadCode) {
		return &fieldError{reason: "a field's name is not text"}
	}
	return err
}

// initialCapacity returns how many of n declared elements to allocate before decoding them. The limit prevents a few
// malicious bytes from causing a large allocation.
func initialCapacity(n int, t reflect.Type) int {
	return min(n, max(16, 64<<10/max(1, int(t.Size()))))
}

func (r *msgpackReader) decodeSlice(p *plan, v reflect.Value, code byte, depth int) error {
	n, err := r.readLength(code, 0x90, codeArray16, 1)
	if err != nil {
		return r.explainError(p, code, err)
	}
	if n == 0 {
		v.Set(reflect.MakeSlice(p.typ, 0, 0))
		return nil
	}
	v.SetZero()
	v.Grow(initialCapacity(n, p.elem.typ)) // MakeSlice would also allocate a slice header
	for i := range n {
		if i == v.Cap() {
			v.Grow(1)
		}
		v.SetLen(i + 1)
		elem := v.Index(i)
		if err := r.decodeValue(p.elem, elem, depth); err != nil {
			return prependPath(fmt.Sprintf("[%d]", i), err)
		}
	}
	v.SetCap(n) // so that appends to two copies of the slice do not share memory
	return nil
}

func (r *msgpackReader) decodeArray(p *plan, v reflect.Value, code byte, depth int) error {
	n, err := r.readLength(code, 0x90, codeArray16, 1)
	if err != nil {
		return r.explainError(p, code, err)
	}
	if n > v.Len() {
		return &fieldError{reason: fmt.Sprintf("%d stored elements do not fit %s", n, p.typ)}
	}
	for i := range n {
		if err := r.decodeValue(p.elem, v.Index(i), depth); err != nil {
			return prependPath(fmt.Sprintf("[%d]", i), err)
		}
	}
	return nil
}

func (r *msgpackReader) decodeMap(p *plan, v reflect.Value, code byte, depth int) error {
	n, err := r.readLength(code, 0x80, codeMap16, 2)
	if err != nil {
		return r.explainError(p, code, err)
	}
	v.Set(reflect.MakeMapWithSize(p.typ, initialCapacity(n, p.typ.Elem())))
	if n == 0 {
		return nil
	}
	key, elem := reflect.New(p.key.typ).Elem(), reflect.New(p.elem.typ).Elem()
	for range n {
		key.SetZero()
		elem.SetZero()
		if err := r.decodeValue(p.key, key, depth); err != nil {
			return prependPath("[key]", err)
		}
		if err := r.decodeValue(p.elem, elem, depth); err != nil {
			return prependPath("[value]", err)
		}
		v.SetMapIndex(key, elem)
	}
	return nil
}

// decodeMarshaler decodes the next value with the unmarshal method of v. The stored code selects between UnmarshalText
// and UnmarshalBinary, so old values remain readable after a type gains the other pair.
func (r *msgpackReader) decodeMarshaler(p *plan, v reflect.Value, code byte, depth int) error {
	start := r.pos
	if err := r.skip(depth); err != nil {
		return err
	}
	if code == codeNil {
		return nil
	}
	x := v.Addr().Interface()
	kind := p.marshaler.kind
	if kind == marshalerBinary || kind == marshalerText {
		isText := code >= 0xa0 && code <= 0xbf || code >= codeStr8 && code <= codeStr32
		isBin := code >= codeBin8 && code <= codeBin32
		switch {
		case !isText && !isBin:
			return mismatchError(p, code)
		case isText && p.marshaler.hasText:
			kind = marshalerText
		case isBin && p.marshaler.hasBinary:
			kind = marshalerBinary
		}
	}
	var err error
	switch kind {
	case marshalerStream:
		dec := msgpack.GetDecoder()
		dec.Reset(bytes.NewReader(r.data[start:r.pos]))
		err = x.(msgpack.CustomDecoder).DecodeMsgpack(dec)
		if _, more := dec.PeekCode(); err == nil && more == nil {
			err = errTrailing
		}
		msgpack.PutDecoder(dec)
	case marshalerMsgpack:
		err = x.(msgpack.Unmarshaler).UnmarshalMsgpack(bytes.Clone(r.data[start:r.pos]))
	default:
		whole := msgpackReader{data: r.data[start:r.pos]}
		var data []byte
		if data, err = whole.readBytes(); err == nil && kind == marshalerText {
			if code == codeBin8 && len(data) == len(uuid.Nil) && roundtrip.IsUUID(p.typ) {
				data = []byte(uuid.UUID(data).String()) // Google's UUID has stored bytes, which the standard one cannot read
			}
			err = x.(encoding.TextUnmarshaler).UnmarshalText(data)
		} else if err == nil {
			if _, ok := x.(*uuid.NullUUID); ok && len(data) == 0 {
				return nil // NullUUID marshals null as zero bytes, which its UnmarshalBinary rejects
			}
			err = x.(encoding.BinaryUnmarshaler).UnmarshalBinary(data)
		}
	}
	if err != nil {
		return &fieldError{reason: fmt.Sprintf("the unmarshal method of %s failed", p.typ), err: err}
	}
	return nil
}
