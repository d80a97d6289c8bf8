package wire

import (
	"encoding/json"
	"reflect"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// KeepEmpty makes the jsonb column of type t store the empty lists and maps that omitempty would drop, so that they do not
// read back as nil. It reports false if the column has none.
func (w *Codec) KeepEmpty(t reflect.Type) bool {
	if !w.IsDocument() || !checkJSON(t, "", true).omitsEmpty {
		return false
	}
	kept, _ := newJSONCodec(t, "", true) // the type has a codec already
	w.NewColumn = kept.NewColumn
	w.document = kept.document
	return true
}

// omitsEmpty reports whether f is a list or a map whose empty value is left out like nil.
func omitsEmpty(f roundtrip.JSONField) bool {
	return isCollection(f.Type) && f.Has("omitempty")
}

func isCollection(t reflect.Type) bool { return t.Kind() == reflect.Slice || t.Kind() == reflect.Map }

// isOmitted reports whether field i of the struct v is empty, but would read back as nil.
func isOmitted(v reflect.Value, i int) bool {
	f := v.Field(i)
	return isCollection(f.Type()) && !f.IsNil() && f.Len() == 0 && omitsEmpty(roundtrip.JSONFieldOf(v.Type().Field(i)))
}

// hasParts reports whether encoding/json writes values of type t part by part.
func hasParts(t reflect.Type) bool {
	return t.Kind() > reflect.Complex128 && t.Kind() != reflect.String && !roundtrip.Has(t, roundtrip.WriteJSON)
}

// hasOmitted reports whether [isOmitted] holds anywhere in v, which encoding/json has accepted.
func hasOmitted(v reflect.Value) bool {
	if !hasParts(v.Type()) {
		return false
	}
	switch v.Kind() {
	case reflect.Pointer:
		return !v.IsNil() && hasOmitted(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			if isOmitted(v, i) || hasOmitted(v.Field(i)) {
				return true
			}
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		if !hasParts(v.Type().Elem()) {
			return false
		}
		for _, elem := range v.Seq2() {
			if hasOmitted(elem) {
				return true
			}
		}
	}
	return false
}

// addOmitted adds the omitted lists and maps of v to data, which is its JSON.
func addOmitted(v reflect.Value, data json.RawMessage) (json.RawMessage, error) {
	if !hasOmitted(v) {
		return data, nil
	}
	switch v.Kind() {
	case reflect.Pointer:
		return addOmitted(v.Elem(), data)
	case reflect.Struct:
		var object map[string]json.RawMessage
		if err := json.Unmarshal(data, &object); err != nil {
			return nil, err
		}
		if err := addOmittedFields(v, object); err != nil {
			return nil, err
		}
		return json.Marshal(object)
	case reflect.Map:
		return addOmittedInMap(v)
	}
	var list []json.RawMessage
	err := json.Unmarshal(data, &list)
	for i := 0; err == nil && i < len(list); i++ {
		list[i], err = addOmitted(v.Index(i), list[i])
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(list)
}

func addOmittedFields(v reflect.Value, object map[string]json.RawMessage) (err error) {
	for i := 0; err == nil && i < v.NumField(); i++ {
		f := roundtrip.JSONFieldOf(v.Type().Field(i))
		switch data, written := object[f.Key()]; {
		case f.Inlined() != nil:
			if inner := reflect.Indirect(v.Field(i)); inner.IsValid() {
				err = addOmittedFields(inner, object)
			}
		case written:
			object[f.Key()], err = addOmitted(v.Field(i), data)
		case isOmitted(v, i):
			object[f.Key()], err = json.Marshal(roundtrip.Copy(v.Field(i)).Addr().Interface())
		}
	}
	return err
}

// addOmittedInMap encodes the values of a map again, because a key need not read back as it was.
func addOmittedInMap(v reflect.Value) (json.RawMessage, error) {
	object := reflect.MakeMapWithSize(reflect.MapOf(v.Type().Key(), reflect.TypeFor[json.RawMessage]()), v.Len())
	for key, elem := range v.Seq2() {
		data, err := json.Marshal(elem.Interface())
		if err == nil {
			data, err = addOmitted(elem, data)
		}
		if err != nil {
			return nil, err
		}
		object.SetMapIndex(key, reflect.ValueOf(json.RawMessage(data)))
	}
	return json.Marshal(object.Interface())
}
