package pgsql

import (
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgtype"
)

// EncodeArgs returns the text form and the types of the arguments of an unnamed statement.
func EncodeArgs(types *pgtype.Map, args []any) (values [][]byte, oids []uint32, err error) {
	values, oids = make([][]byte, len(args)), make([]uint32, len(args))
	for i, arg := range args {
		switch v := arg.(type) {
		case int64:
			values[i], oids[i] = strconv.AppendInt(nil, v, 10), pgtype.Int8OID
		case int:
			values[i], oids[i] = strconv.AppendInt(nil, int64(v), 10), pgtype.Int8OID
		case string:
			values[i], oids[i] = []byte(v), pgtype.TextOID
		case []string:
			if values[i], err = types.Encode(pgtype.TextArrayOID, pgtype.TextFormatCode, v, []byte{}); err != nil {
				return nil, nil, err
			}
			oids[i] = pgtype.TextArrayOID
		default:
			return nil, nil, fmt.Errorf("postgres: pipeline: parameter of type %T", arg)
		}
	}
	return values, oids, nil
}
