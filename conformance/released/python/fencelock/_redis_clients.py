from fencelock._redis._clients import Provider, Server
__all__ = ['Provider', 'Server']
