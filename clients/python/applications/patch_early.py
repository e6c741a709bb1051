"""A gunicorn configuration that patches before `--preload` imports the application."""

from gevent import monkey

monkey.patch_all()
