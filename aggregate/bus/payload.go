package bus

import (
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/roundtrip"
)

// checkPayload returns an error if codec would lose part of a C. It does not check custom codecs.
func checkPayload[C any](codec eventstore.Codec) error {
	tag, marshalers := "msgpack", roundtrip.WriteMsgpack
	switch codec {
	case eventstore.Msgpack:
	case eventstore.MsgpackJSONTags:
		if err := checkExcluded[C](tag, marshalers); err != nil {
			return err
		}
		tag = "json"
	case eventstore.JSON:
		tag, marshalers = "json", roundtrip.WriteJSON
	default:
		return nil
	}
	// The built-in codecs check the whole type before they encode, so a nil pointer reveals every unsupported field.
	// They accept fields tagged "-", which events may have, so checkExcluded looks for those.
	if _, err := codec.Marshal(new(*C)); err != nil {
		return err
	}
	return checkExcluded[C](tag, marshalers)
}

func checkExcluded[C any](tag string, marshalers roundtrip.Methods) error {
	excluded := roundtrip.Excluded(reflect.TypeFor[C](), tag, marshalers)
	if len(excluded) == 0 {
		return nil
	}
	remedy := "name the field in the tag, or remove it from the command"
	if tag == "json" {
		remedy = "name the field in the tag, or remove EncodedAs (HTTP bodies are JSON without it too)"
	}
	return fmt.Errorf("field %s: its tag `%s:\"-\"` excludes it from storage and from the comparison of repeated requests: %s",
		excluded[0].Path, tag, remedy)
}
