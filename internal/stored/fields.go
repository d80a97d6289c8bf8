package stored

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/upcast"
)

// format splits an encoded struct, map or list into its encoded members. It returns nil for other values. Only a struct's
// keys are meaningful. The data must have been decoded before, which bounds its depth and lengths.
type format func(data []byte) map[string][]byte

func formatOf(codec eventstore.Codec) format {
	if codec.ContentType() == eventstore.JSON.ContentType() {
		return jsonMembers
	}
	return msgpackMembers
}

func jsonMembers(data []byte) map[string][]byte {
	var object map[string]json.RawMessage
	var list []json.RawMessage
	if json.Unmarshal(data, &object) != nil && json.Unmarshal(data, &list) != nil || object == nil && list == nil {
		return nil
	}
	members := map[string][]byte{}
	for name, value := range object {
		members[name] = value
	}
	for i, value := range list {
		members[strconv.Itoa(i)] = value
	}
	return members
}

func msgpackMembers(data []byte) map[string][]byte {
	d := msgpack.NewDecoder(bytes.NewReader(data))
	n, err := d.DecodeArrayLen()
	keyed := err != nil
	if keyed {
		d.Reset(bytes.NewReader(data))
		n, err = d.DecodeMapLen()
	}
	if err != nil || n < 0 {
		return nil
	}
	members := map[string][]byte{}
	for i := range n {
		name := strconv.Itoa(i)
		if keyed {
			if key, err := d.DecodeRaw(); err != nil || msgpack.Unmarshal(key, &name) != nil {
				name = string(key)
			}
		}
		if members[name], err = d.DecodeRaw(); err != nil {
			return nil
		}
	}
	return members
}

// absentField returns the name of a field, at any depth of t, that data lacks. An omitted empty field counts as absent.
func absentField(codec upcast.FieldCodec, split format, t reflect.Type, data []byte) string {
	switch t.Kind() {
	case reflect.Pointer:
		return absentField(codec, split, t.Elem(), data)
	case reflect.Slice, reflect.Array, reflect.Map:
		for _, member := range split(data) {
			if name := absentField(codec, split, t.Elem(), member); name != "" {
				return name
			}
		}
	case reflect.Struct:
		owner, fields := codec.Fields(t)
		if len(fields) == 0 {
			return ""
		}
		members := split(data)
		if members == nil {
			return ""
		}
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			member, stored := members[name]
			if name != fields[name].Name { // an alias
				continue
			} else if !stored {
				return name
			}
			if name := absentField(codec, split, owner.FieldByIndex(fields[name].Index).Type, member); name != "" {
				return name
			}
		}
	}
	return ""
}
