// Package apierr turns errors into the refusals of the control API, with a status, a reason and a hint.
package apierr
