package codec

import (
	"bytes"
	"encoding/json"
	"math"
	"reflect"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// A stored command keeps the zones of its times, so that its handler gets what a direct Send would have passed.

// codeZonedTime starts an array of the timestamp, the offset in seconds, the zone's name, and whether that zone has rules.
const codeZonedTime = 0x94

// hasRules reports whether the zone of t has other offsets at other times.
func hasRules(t time.Time) bool {
	start, end := t.ZoneBounds()
	return !start.IsZero() || !end.IsZero()
}

func offsetOf(t time.Time) int {
	_, offset := t.Zone()
	return offset
}

var locations sync.Map // name -> *time.Location

// inNamedZone returns t in the zone with that name. It returns t unchanged if this process lacks the zone, or if its
// rules give t another offset than it has.
func inNamedZone(t time.Time, name string) time.Time {
	known, ok := locations.Load(name)
	if !ok {
		loaded, err := time.LoadLocation(name)
		if err != nil {
			return t
		}
		known, _ = locations.LoadOrStore(name, loaded)
	}
	if zoned := t.In(known.(*time.Location)); offsetOf(zoned) == offsetOf(t) {
		return zoned
	}
	return t
}

func appendZonedTime(b []byte, t time.Time) []byte {
	if name, offset := t.Zone(); name == "UTC" && offset == 0 {
		return appendTime(b, t)
	}
	b = appendText(appendInt(appendTime(append(b, codeZonedTime), t), int64(offsetOf(t))), t.Location().String())
	if hasRules(t) {
		return append(b, codeTrue)
	}
	return append(b, codeFalse)
}

func (r *msgpackReader) readZonedTime() (time.Time, error) {
	end := *r
	if err := end.skip(0); err != nil { // the reads below then stay within the data
		return time.Time{}, err
	}
	r.pos++
	t, err := r.readTime()
	if err != nil {
		return t, err
	}
	bits, _, err := r.readInteger(r.data[r.pos])
	if offset := int64(bits); err != nil || offset < math.MinInt32 || offset > math.MaxInt32 {
		return t, errBadCode
	}
	name, err := r.readBytes()
	if err != nil {
		return t, err
	}
	t = t.In(time.FixedZone(string(name), int(int64(bits))))
	if r.data[r.pos] == codeTrue {
		t = inNamedZone(t, string(name))
	}
	r.pos = end.pos
	return t, nil
}

// jsonZonesOf returns the names of the zones in v that have rules, by the text of their times. That text has only the
// offset. The result is not encrypted, so it leaves out personal fields.
func jsonZonesOf(v reflect.Value) map[string]string {
	zones := map[string]string{}
	roundtrip.Walk(v, func(v reflect.Value, path roundtrip.Path) bool {
		if len(path) > 0 && path[len(path)-1].Field != nil {
			if tag, _ := personal.ParseTag(path[len(path)-1].Field.StructField); tag.Role == personal.RolePersonal {
				return false
			}
		}
		if v.Type() == timeType && v.CanInterface() {
			if t := v.Interface().(time.Time); hasRules(t) {
				text := t.Format(time.RFC3339Nano)
				zones[text] = max(zones[text], t.Location().String()) // so that equal values have equal bytes
			}
		}
		return !roundtrip.HasScalarElements(v.Type())
	})
	return zones
}

// restoreJSONZones gives the times in v, which was decoded from data, the zones that data names.
func restoreJSONZones(p *plan, v reflect.Value, data []byte) error {
	var root struct {
		Zones map[string]string `json:"$zones"`
	}
	if p.shape == shapeStruct && bytes.Contains(data, []byte(upcast.ZonesMember)) && json.Unmarshal(data, &root) != nil {
		return &fieldError{path: upcast.ZonesMember, reason: "is not an object with the names of zones"}
	}
	setTimes(p, v, func(t time.Time) time.Time {
		if name, named := root.Zones[t.Format(time.RFC3339Nano)]; named {
			return inNamedZone(t, name)
		}
		if t.Location() == time.Local { // the parser guesses that from the offset
			return t.In(time.FixedZone("", offsetOf(t)))
		}
		return t
	})
	return nil
}
