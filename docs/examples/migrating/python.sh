# shellcheck shell=bash
# For examples in Python. fencelock comes from the repository's environment, and everything else from requirements.txt.
python="$ROOT/.venv/bin/python"
if [[ "$1" == before ]] && ! cmp -s requirements.txt "$CACHE/installed"; then
    rm -rf "$CACHE/site"
    "$python" -m pip install --quiet --no-warn-conflicts --target "$CACHE/site" -r requirements.txt
    cp requirements.txt "$CACHE/installed"
fi
export PYTHONPATH="$PWD:$CACHE/site"

# Prints how many locks on the private Redis have a fencing token. Only fencelock records one.
fences() { redis-cli -p "$REDIS_PORT" --scan --pattern '*:fl:f' | wc -l; }
