package eventstore

import (
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

func init() { shape.BuiltIn = []upcast.Codec{Msgpack, JSON, MsgpackJSONTags} }
