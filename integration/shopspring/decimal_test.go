package shopspring

import (
	"database/sql/driver"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"testing"

	"github.com/shopspring/decimal"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/internal/checks/valuetest"
	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type prices struct {
	Price decimal.Decimal
	Tax   decimal.NullDecimal
}

func TestDecimalsReadBackOrAreRefused(t *testing.T) {
	t.Parallel()
	f := valuetest.NewFixture(t)
	large := decimal.RequireFromString("123456789012345678901234567890.01")
	valuetest.Check(f, "zero and null", prices{}, 0, nil)
	valuetest.Check(f, "large", prices{large, decimal.NewNullDecimal(large)}, 0, nil)
	valuetest.Check(f, "trailing zero", prices{Price: decimal.New(150, -2)}, valuetest.JSONSnapshot, nil)

	withoutTrailingZeros := rapid.Custom(func(t *rapid.T) decimal.Decimal {
		return decimal.New(10*int64(rapid.Int32().Draw(t, "digits"))+1, -rapid.Int32Range(0, 19).Draw(t, "scale"))
	})
	for seed := range max(testscale.N(200), 15) {
		d := withoutTrailingZeros.Example(seed)
		valuetest.Check(f, fmt.Sprint("seed ", seed), prices{d, decimal.NewNullDecimal(d)}, 0, nil)
	}
}

// encodings is what Daybook calls on a decimal, and on a nullable one.
type encodings interface {
	encoding.TextMarshaler
	json.Marshaler
	driver.Valuer
}

func formsOf(t *testing.T, e encodings) string {
	t.Helper()
	text, textErr := e.MarshalText()
	document, jsonErr := e.MarshalJSON()
	value, valueErr := e.Value()
	livetest.Check(t, errors.Join(textErr, jsonErr, valueErr))
	forms := fmt.Sprintf("text %q, JSON %s, value %#v", text, document, value)
	if d, ok := e.(interface {
		encoding.BinaryMarshaler
		Coefficient() *big.Int
		Exponent() int32
	}); ok {
		data, err := d.MarshalBinary()
		livetest.Check(t, err)
		forms += fmt.Sprintf(", binary %x, %de%d", data, d.Coefficient(), d.Exponent())
	}
	return forms
}

// The tests of the main module use package decimaltest in place of the library, so both must store the same.
func TestStandInHasTheSameEncodings(t *testing.T) {
	t.Parallel()
	compare := func(standIn, library encodings) {
		t.Helper()
		if got, want := formsOf(t, standIn), formsOf(t, library); got != want {
			t.Errorf("%T has %s, want %s", standIn, got, want)
		}
	}
	compare(decimaltest.Decimal{}, decimal.Decimal{})
	compare(decimaltest.NullDecimal{}, decimal.NullDecimal{})
	for _, text := range []string{"0", "0.00", "100", "-12.50", "-0.05", "12e2", "1e30", "1.00000000000000000000001"} {
		standIn, library := decimaltest.MustParse(text), decimal.RequireFromString(text)
		compare(standIn, library)
		compare(decimaltest.NullDecimal{Decimal: standIn, Valid: true}, decimal.NewNullDecimal(library))
	}
}
