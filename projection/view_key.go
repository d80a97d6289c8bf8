package projection

import (
	"reflect"

	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/wire"
)

// rowKey identifies a row of a view. tenant is empty unless the table is [mapping.Table.PerTenant].
type rowKey struct {
	tenant string
	key    any // a K
}

// heapSize estimates the memory that k refers to.
func (k rowKey) heapSize() int {
	key := reflect.ValueOf(k.key)
	return len(k.tenant) + int(key.Type().Size()) + wire.HeapSize(key)
}

// keyBuffer is the addressable memory in which a key is computed or decoded, and then normalized.
type keyBuffer struct {
	tenant, own reflect.Value
	mapped      reflect.Value // the value that the key columns map
	pointer     any           // the address of own, a *K
}

func (c *compiled) newKeyBuffer() keyBuffer {
	k := mapping.Key(reflect.New(c.keySlice.Elem()).Elem())
	return keyBuffer{tenant: k.Tenant(), own: k.Own(), mapped: k.For(c.table), pointer: k.Own().Addr().Interface()}
}

// rowKey returns a copy of the key, so that b can be used again.
func (b *keyBuffer) rowKey() rowKey { return rowKey{b.tenant.String(), b.own.Interface()} }

// keyIndex numbers the distinct keys of a plan. The zero value is ready for use.
type keyIndex struct {
	sizeHint int
	// texts has the strings without a tenant. Their lookup needs no copy of the key in an interface.
	texts       map[string]int
	tenantTexts map[[2]string]int // the same for those with a tenant
	others      map[rowKey]int
}

// number returns the number of key. A new key gets next.
func (x *keyIndex) number(key *keyBuffer, next int) int {
	if key.own.Kind() == reflect.String && key.tenant.Len() == 0 {
		return numberIn(&x.texts, x.sizeHint, key.own.String(), next)
	}
	if key.own.Kind() == reflect.String {
		return numberIn(&x.tenantTexts, x.sizeHint, [2]string{key.tenant.String(), key.own.String()}, next)
	}
	return numberIn(&x.others, x.sizeHint, key.rowKey(), next)
}

// known returns the number of a plain string that the index has. Such a key needs no normalizing, which checks and copies a
// string.
func (x *keyIndex) known(key *keyBuffer) (n int, ok bool) {
	text, plain := key.pointer.(*string)
	if !plain {
		return 0, false
	}
	return x.knownText(key.tenant.String(), *text)
}

func (x *keyIndex) knownText(tenant, text string) (n int, ok bool) {
	if tenant != "" {
		n, ok = x.tenantTexts[[2]string{tenant, text}]
	} else {
		n, ok = x.texts[text]
	}
	return n, ok
}

func numberIn[K comparable](numbers *map[K]int, sizeHint int, key K, next int) int {
	if n, known := (*numbers)[key]; known {
		return n
	}
	if *numbers == nil {
		*numbers = make(map[K]int, sizeHint)
	}
	(*numbers)[key] = next
	return next
}

// mapKeys returns keys as a slice of [mapping.Key] values.
func (c *compiled) mapKeys(keys []rowKey) reflect.Value {
	all := reflect.MakeSlice(c.keySlice, len(keys), len(keys))
	for i, k := range keys {
		key := mapping.Key(all.Index(i))
		key.Tenant().SetString(k.tenant)
		key.Own().Set(reflect.ValueOf(k.key))
	}
	return all
}

func (c *compiled) restoreKey(cells []wire.Cell) (_ rowKey, err error) {
	key := c.newKeyBuffer()
	if err = c.table.Keys.Restore(cells, key.mapped); err == nil {
		err = c.table.Keys.Normalize(key.mapped)
	}
	return key.rowKey(), err
}
