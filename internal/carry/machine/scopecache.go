package machine

import (
	"context"
	"fmt"
	"sync"
)

// A scopeCache holds the rules that the jobs of one request have in common. Computing them reads the project's Python
// environments, which would dominate the submission of a job file.
type scopeCache struct {
	mu    sync.Mutex
	byKey map[string]projectRules
}

type scopeCacheKey struct{}

// maxCachedScopes limits a scopeCache, because each job may name other paths.
const maxCachedScopes = 16

// WithScopeCache returns a context in which Project.Named and Project.Fingerprint examine the disk only once for equal
// projects. It is meant for one request. Open always examines the disk.
func WithScopeCache(ctx context.Context) context.Context {
	return context.WithValue(ctx, scopeCacheKey{}, &scopeCache{byKey: make(map[string]projectRules)})
}

// cachedScope is like scope, but the caller must not modify the result.
func (p *Project) cachedScope(ctx context.Context) (projectRules, error) {
	cache, ok := ctx.Value(scopeCacheKey{}).(*scopeCache)
	if !ok {
		return p.scope()
	}
	withoutArgs := *p
	withoutArgs.Args = nil
	key := fmt.Sprintf("%#v", withoutArgs)
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if s, ok := cache.byKey[key]; ok {
		return s, nil
	}
	s, err := p.scope()
	if err == nil && len(cache.byKey) < maxCachedScopes {
		cache.byKey[key] = s
	}
	return s, err
}
