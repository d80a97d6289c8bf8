package valuetest

import (
	"database/sql"
	"fmt"
	"math"
	"math/big"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/govalues/decimal"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func draw[T any](t *rapid.T) T { return rapid.Make[T]().Draw(t, "") }

var commonValues = rapid.Custom(func(t *rapid.T) common {
	text := rapid.StringOfN(rapid.Rune().Filter(func(r rune) bool { return r != 0 }), 0, 8, -1)
	id, scale := draw[uuid.UUID](t), rapid.IntRange(0, 19).Draw(t, "")
	v := common{
		Text: text.Draw(t, ""), List: rapid.SliceOf(text).Draw(t, ""), ByInt: draw[map[int64][]bool](t),
		Int: draw[int64](t), Uint: draw[uint](t), Uint64: ^draw[uint64](t), Pointer: draw[*uint64](t), Array: draw[[2]int8](t),
		Float: draw[float64](t), Float32: draw[float32](t), Duration: draw[time.Duration](t),
		Time:   time.UnixMicro(rapid.Int64Range(-6e16, 25e16).Draw(t, "")).UTC(),
		BigInt: new(big.Int).SetBytes(draw[[]byte](t)), Rat: big.NewRat(draw[int64](t), int64(scale+1)),
		Decimal: decimal.MustNew(draw[int64](t), scale),
		NullInt: draw[sql.NullInt64](t), NullUint: draw[sql.Null[uint64]](t), UUID: id, OrderID: orderID(id),
	}
	if draw[bool](t) {
		v.NullUUID = uuid.NullUUID{UUID: id, Valid: true}
	}
	v.Text += rapid.SampledFrom([]string{"", "", "", "", "\x00", "\xc3"}).Draw(t, "")
	v.Float += rapid.SampledFrom([]float64{0, 0, 0, 0, math.NaN(), math.Inf(1)}).Draw(t, "")
	return v
})

func TestValuesReadBackOrAreRefused(t *testing.T) {
	t.Parallel()
	f := NewFixture(t)
	for seed := range max(testscale.N(200), 15) {
		v := commonValues.Example(seed)
		var refused places
		inView := v
		inView.Text = strings.ReplaceAll(strings.ToValidUTF8(v.Text, "\ufffd"), "\x00", "\ufffd")
		if !utf8.ValidString(v.Text) {
			refused |= inJSON &^ document
		}
		if math.IsNaN(v.Float) || math.IsInf(v.Float, 0) {
			refused |= inJSON
		}
		Check(f, fmt.Sprint("seed ", seed), v, refused, map[places]common{column | document: inView})
	}
}
