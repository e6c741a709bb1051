#!/bin/sh
# The application's reload step: reads its settings at one revision, and logs whether it can serve with them.
set -eu
settings=$(coracle kv ls config/shop/ --values -o raw | sed 's,^config/shop/,,; s,\t,=,' | xargs)
case " $settings " in
*" pool=0 "*) echo "down: $settings" ;;
*) echo "up: $settings" ;;
esac
