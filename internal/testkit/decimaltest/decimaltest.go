// Package decimaltest has a decimal of any size, with the encodings and interfaces of shopspring's. It keeps that
// library out of the main module, whose requirements are the minimum versions for users. The tests in
// integration/shopspring compare the two.
package decimaltest

import (
	"database/sql/driver"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"strconv"
	"strings"
)

// Decimal is a coefficient times a power of ten. Its text drops trailing zeros, and its binary form keeps them. The zero
// value is 0.
type Decimal struct {
	coefficient *big.Int
	exponent    int32
}

// New returns coefficient × 10^exponent.
func New(coefficient int64, exponent int32) Decimal {
	return Decimal{big.NewInt(coefficient), exponent}
}

// MustParse is like [Decimal.UnmarshalText], but panics on an error.
func MustParse(text string) (d Decimal) {
	if err := d.UnmarshalText([]byte(text)); err != nil {
		panic(err)
	}
	return d
}

// Coefficient returns a copy of the coefficient.
func (d Decimal) Coefficient() *big.Int {
	if d.coefficient == nil {
		return new(big.Int)
	}
	return new(big.Int).Set(d.coefficient)
}

// Exponent returns the power of ten.
func (d Decimal) Exponent() int32 { return d.exponent }

// at returns the coefficient for an exponent that is not above that of d.
func (d Decimal) at(exponent int32) *big.Int {
	factor := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(d.exponent-exponent)), nil)
	return factor.Mul(factor, d.Coefficient())
}

// Add returns the exact sum.
func (d Decimal) Add(other Decimal) Decimal {
	exponent := min(d.exponent, other.exponent)
	return Decimal{new(big.Int).Add(d.at(exponent), other.at(exponent)), exponent}
}

// Neg returns -d.
func (d Decimal) Neg() Decimal { return Decimal{new(big.Int).Neg(d.Coefficient()), d.exponent} }

// Cmp compares two values, whatever their exponents.
func (d Decimal) Cmp(other Decimal) int { return d.Add(other.Neg()).coefficient.Sign() }

// Equal reports whether two values are the same number.
func (d Decimal) Equal(other Decimal) bool { return d.Cmp(other) == 0 }

// IsZero reports whether d is 0.
func (d Decimal) IsZero() bool { return d.Coefficient().Sign() == 0 }

// String writes d without an exponent.
func (d Decimal) String() string {
	if d.exponent >= 0 {
		return d.at(0).String()
	}
	text := new(big.Rat).SetFrac(d.Coefficient(), New(1, 0).at(d.exponent)).FloatString(int(-d.exponent))
	return strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
}

// MarshalText implements encoding.TextMarshaler.
func (d Decimal) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText reads a number such as -12.50 or 1e3.
func (d *Decimal) UnmarshalText(text []byte) error {
	digits, power, hasPower := strings.Cut(string(text), "e")
	whole, fraction, _ := strings.Cut(digits, ".")
	coefficient, ok := new(big.Int).SetString(whole+fraction, 10)
	exponent, err := strconv.ParseInt(power, 10, 32)
	if !ok || hasPower && err != nil {
		return errors.New("decimaltest: the text is not a number")
	}
	*d = Decimal{coefficient, int32(exponent) - int32(len(fraction))}
	return nil
}

// MarshalJSON writes a string.
func (d Decimal) MarshalJSON() ([]byte, error) { return json.Marshal(d.String()) }

// UnmarshalJSON reads a string or a number.
func (d *Decimal) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	return d.UnmarshalText([]byte(strings.Trim(string(data), `"`)))
}

// MarshalBinary writes the exponent in four bytes, and then the coefficient.
func (d Decimal) MarshalBinary() ([]byte, error) {
	digits, err := d.Coefficient().GobEncode()
	return append(binary.BigEndian.AppendUint32(nil, uint32(d.exponent)), digits...), err
}

// UnmarshalBinary implements encoding.BinaryUnmarshaler.
func (d *Decimal) UnmarshalBinary(data []byte) error {
	if len(data) < 4 {
		return errors.New("decimaltest: the data has no exponent")
	}
	*d = Decimal{new(big.Int), int32(binary.BigEndian.Uint32(data))}
	return d.coefficient.GobDecode(data[4:])
}

// Value implements driver.Valuer.
func (d Decimal) Value() (driver.Value, error) { return d.String(), nil }

// Scan implements sql.Scanner.
func (d *Decimal) Scan(value any) error {
	if text, ok := value.([]byte); ok {
		return d.UnmarshalText(text)
	}
	return d.UnmarshalText(fmt.Append(nil, value))
}

// NullDecimal is a [Decimal] that may be NULL.
type NullDecimal struct {
	Decimal Decimal
	Valid   bool
}

// Value implements driver.Valuer.
func (n NullDecimal) Value() (driver.Value, error) {
	if !n.Valid {
		return nil, nil
	}
	return n.Decimal.Value()
}

// Scan implements sql.Scanner.
func (n *NullDecimal) Scan(value any) error {
	if n.Valid = value != nil; !n.Valid {
		return nil
	}
	return n.Decimal.Scan(value)
}

// MarshalText writes nothing for NULL.
func (n NullDecimal) MarshalText() ([]byte, error) {
	if !n.Valid {
		return nil, nil
	}
	return n.Decimal.MarshalText()
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *NullDecimal) UnmarshalText(text []byte) error {
	if n.Valid = len(text) > 0; !n.Valid {
		return nil
	}
	return n.Decimal.UnmarshalText(text)
}

// MarshalJSON implements json.Marshaler.
func (n NullDecimal) MarshalJSON() ([]byte, error) {
	if !n.Valid {
		return []byte("null"), nil
	}
	return n.Decimal.MarshalJSON()
}

// UnmarshalJSON implements json.Unmarshaler.
func (n *NullDecimal) UnmarshalJSON(data []byte) error {
	n.Valid = string(data) != "null"
	return n.Decimal.UnmarshalJSON(data)
}
