#!/bin/sh
echo "model $1" >"model-$1"
