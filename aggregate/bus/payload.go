package bus

import (
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/roundtrip"
)

// checkPayload refuses payloads of which the codec would carry only a part. The codecs of eventstore look at the whole
// type before they encode a value, so a nil pointer brings up every fault; a field that a tag keeps out is none to them,
// as it may be in an event. A codec of the user's own answers for itself.
func checkPayload[C any](codec eventstore.Codec) error {
	tag, own := "msgpack", roundtrip.WriteMsgpack
	switch codec {
	case eventstore.Msgpack:
	case eventstore.MsgpackJSONTags:
		if err := checkExcluded[C](tag, own); err != nil {
			return err
		}
		tag = "json"
	case eventstore.JSON:
		tag, own = "json", roundtrip.WriteJSON
	default:
		return nil
	}
	if _, err := codec.Marshal(new(*C)); err != nil {
		return err
	}
	return checkExcluded[C](tag, own)
}

func checkExcluded[C any](tag string, own roundtrip.Methods) error {
	excluded := roundtrip.Excluded(reflect.TypeFor[C](), tag, own)
	if len(excluded) == 0 {
		return nil
	}
	remedy := "give it a name in the tag, or take it out of the command"
	if tag == "json" {
		remedy = "give it a name in the tag, or leave EncodedAs away (bodies of HTTP are JSON all the same)"
	}
	return fmt.Errorf("field %s: its tag `%s:\"-\"` keeps it from being stored, sent and compared when a key comes again: %s",
		excluded[0].Path, tag, remedy)
}
