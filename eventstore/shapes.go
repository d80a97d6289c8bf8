package eventstore

import (
	"github.com/daybook-go/daybook/internal/shape"
	"github.com/daybook-go/daybook/internal/upcast"
)

func init() { shape.BuiltIn = []upcast.Codec{Msgpack, JSON, MsgpackJSONTags} }
