package privacy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"github.com/google/uuid"
	"github.com/tink-crypto/tink-go/v2/aead"
	"github.com/tink-crypto/tink-go/v2/keyset"
	"github.com/tink-crypto/tink-go/v2/tink"

	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

var errRootChanged = errors.New("another rotation has started, and replaces this one")

// root is the root keyset, which wraps the subjects' keys. The KMS wraps only this keyset.
type root struct {
	wrapped []byte
	handle  *keyset.Handle
	cipher  tink.AEAD
}

func (r *root) wrapKey(subject string, key *keyset.Handle) ([]byte, error) {
	var wrapped bytes.Buffer
	err := key.WriteWithAssociatedData(keyset.NewBinaryWriter(&wrapped), r.cipher, []byte(subject))
	return wrapped.Bytes(), err
}

func (r *root) unwrapKey(subject string, wrapped []byte) (*keyset.Handle, error) {
	key, err := keyset.ReadWithAssociatedData(keyset.NewBinaryReader(bytes.NewReader(wrapped)), r.cipher, []byte(subject))
	if err != nil {
		return nil, fmt.Errorf("%w: the key of subject %q fails authentication: restore it, or forget the subject", ErrTampered, subject)
	}
	return key, nil
}

// rootStore reads and replaces the root keyset of a store.
type rootStore struct {
	table       keyring.Table
	ring        personal.Keyring
	kms, oldKMS KMS
	last        atomic.Pointer[root]
}

// open reads the root keyset, or creates the first one.
func (r *rootStore) open(ctx context.Context) (err error) {
	var wrapped []byte
	if r.ring, wrapped, err = r.table.Root(ctx); err != nil {
		return err
	}
	if file, ok := r.kms.(LocalKeyset); ok && r.oldKMS == nil { // Tink would bury this error in its own
		if _, _, err := file.read(); errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("keyset file %q does not exist: correct the path or restore the file; for a new store, create it with `daybook keys add`", string(file))
		}
	}
	if wrapped != nil {
		_, err = r.unwrap(ctx, wrapped)
		return err
	}
	r.ring.ID = uuid.New()
	if _, err = r.replace(ctx, &root{}, withNewPrimary); errors.Is(err, errRootChanged) {
		return r.open(ctx)
	}
	return err
}

func (r *rootStore) unwrap(ctx context.Context, wrapped []byte) (*root, error) {
	if last := r.last.Load(); last != nil && bytes.Equal(last.wrapped, wrapped) {
		return last, nil
	}
	read := func(kms KMS) (*keyset.Handle, error) {
		return keyset.ReadWithContext(ctx, keyset.NewBinaryReader(bytes.NewReader(wrapped)), kms, r.ring.ID[:])
	}
	handle, err := read(r.kms)
	if first := err; err != nil && r.oldKMS != nil {
		if handle, err = read(r.oldKMS); err != nil {
			err = fmt.Errorf("%w; OldKMS: %w", first, err)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("the KMS failed, or lacks the key that wraps the keys of %s: %w", r.ring.Location, err)
	}
	cipher, err := aead.New(handle)
	if err != nil {
		return nil, err
	}
	unwrapped := &root{wrapped, handle, cipher}
	r.last.Store(unwrapped)
	return unwrapped, nil
}

// replace stores a changed root keyset, after checking that the KMS can unwrap it.
func (r *rootStore) replace(ctx context.Context, old *root, change func(*keyset.Handle) (*keyset.Handle, error)) (*root, error) {
	handle, err := change(old.handle)
	if err != nil {
		return nil, err
	}
	var wrapped bytes.Buffer
	if err := handle.WriteWithContext(ctx, keyset.NewBinaryWriter(&wrapped), r.kms, r.ring.ID[:]); err != nil {
		return nil, err
	}
	next, err := r.unwrap(ctx, wrapped.Bytes())
	if err != nil {
		return nil, err
	}
	return next, requireCurrent(r.table.SetRoot(ctx, r.ring.ID, old.wrapped, next.wrapped))
}

// requireCurrent returns err, or errRootChanged if the root keyset is no longer current.
func requireCurrent(current bool, err error) error {
	if err == nil && !current {
		return errRootChanged
	}
	return err
}

// Rotate rewraps all keys under the current key of [Config.KMS]. Afterwards the store needs none of the earlier
// wrapping keys. Destroying those makes the personal values in earlier backups unreadable. Payloads are not rewritten,
// and applications keep running. If Rotate fails, all data stays readable; call it again.
func (k *Keys) Rotate(ctx context.Context) error {
	if err := k.roots.rotate(ctx); err != nil {
		return fmt.Errorf("privacy: rotate: %w", err)
	}
	return nil
}

func (r *rootStore) rotate(ctx context.Context) error {
	_, wrapped, err := r.table.Root(ctx)
	if err != nil {
		return err
	}
	current, err := r.unwrap(ctx, wrapped)
	if err != nil {
		return err
	}
	if current, err = r.replace(ctx, current, withNewPrimary); err != nil {
		return err
	}
	if err := r.rewrap(ctx, current); err != nil {
		return err
	}
	_, err = r.replace(ctx, current, onlyPrimary)
	return err
}

// rewrap wraps every subject's key with the primary key of current.
func (r *rootStore) rewrap(ctx context.Context, current *root) error {
	for after := ""; ; {
		page, err := r.table.Page(ctx, after, batchSize)
		if err := requireCurrent(bytes.Equal(page.Root, current.wrapped), err); err != nil || len(page.Subjects) == 0 {
			return err
		}
		for i, subject := range page.Subjects {
			key, err := current.unwrapKey(subject, page.Wrapped[i])
			if err != nil {
				return err
			}
			if page.Wrapped[i], err = current.wrapKey(subject, key); err != nil {
				return err
			}
			after = subject
		}
		if err := requireCurrent(r.table.Rewrap(ctx, page)); err != nil {
			return err
		}
	}
}

func onlyPrimary(handle *keyset.Handle) (*keyset.Handle, error) {
	manager, info := keyset.NewManagerFromHandle(handle), handle.KeysetInfo()
	for _, key := range info.GetKeyInfo() {
		if key.GetKeyId() == info.GetPrimaryKeyId() {
			continue
		}
		if err := manager.Delete(key.GetKeyId()); err != nil {
			return nil, err
		}
	}
	return manager.Handle()
}
