//go:build !linux

package router

import (
	"context"
	"errors"
)

// Forward fails, because containers run Linux.
func (r *Router) Forward(context.Context) error { return errors.ErrUnsupported }
