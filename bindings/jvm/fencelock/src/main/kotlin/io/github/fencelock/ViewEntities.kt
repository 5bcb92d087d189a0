package io.github.fencelock

import io.github.fencelock.clients.call
import io.github.fencelock.clients.isA
import org.springframework.dao.OptimisticLockingFailureException
import java.lang.reflect.InvocationTargetException

/**
 * The entities that a session of Hibernate has loaded outside of its present transaction. With Spring Boot's default
 * `open-in-view`, one session serves a whole request. A `find` under a lock would then return what an earlier lookup
 * has read, although the lock's last holder has changed the row since.
 *
 * Hibernate is called by reflection, so that one build serves its versions 6 and 7.
 */
internal class ViewEntities private constructor(private val session: Any, private val entities: List<Any>) {
    /**
     * Reads each entity's row, and refreshes the entity if the row has changed. All others stay untouched. So do those
     * with a `@Version`: their stale writes fail, and a refresh would switch that check off.
     *
     * @throws OptimisticLockingFailureException if a refresh could discard a change that the program has made
     */
    fun refreshStale(lockName: String) {
        for (entity in entities) {
            val entry = contextOf(session).send("getEntry", entity) ?: continue
            val persister = entry.call("getPersister")!!
            val isStored = entry.call("isExistsInDatabase") == true && session.send("contains", entity) == true
            if (!isStored || persister.call("isVersioned") == true) continue
            val values = persister.send("getValues", entity)
            // A read-only entity has no loaded state.
            val loaded = entry.call("getLoadedState") ?: values
            val row = persister.send("getDatabaseSnapshot", entry.call("getId"), session)
            if (row != null && persister.send("findModified", row, loaded, entity, session) == null) continue
            val reachesOthers = persister.call("hasCascades") == true || persister.call("hasCollections") == true
            val isChanged = persister.send("findDirty", values, loaded, entity, session) != null ||
                (reachesOthers && session.send("isDirty") == true)
            if (isChanged) throw conflict(lockName, entity)
            session.send(if (row == null) "detach" else "refresh", entity)
        }
    }

    private fun conflict(lockName: String, entity: Any) = OptimisticLockingFailureException(
        "lock \"${printable(lockName)}\": a ${entity.javaClass.name} was loaded before the acquire, and its row has " +
            "changed since, but a refresh could discard this request's own changes; make those under the lock, or " +
            "set spring.jpa.open-in-view=false",
    )

    companion object {
        /** Returns the entities in the session of one of Spring's resources; null if it has none. */
        fun of(holder: Any?): ViewEntities? {
            if (holder == null || !holder.isA("org.springframework.orm.jpa.EntityManagerHolder")) return null
            val manager = holder.call("getEntityManager")?.takeIf { it.call("isOpen") == true }
            val session = manager?.call("getDelegate")?.takeIf { it.isA("org.hibernate.Session") } ?: return null
            val entries = contextOf(session).call("reentrantSafeEntityEntries") as Array<*>
            return ViewEntities(session, entries.mapNotNull { (it as Map.Entry<*, *>).key }).takeIf { entries.any() }
        }

        private fun contextOf(session: Any) = session.call("getPersistenceContextInternal")!!

        /** Calls a public method, whose class may not be public, and passes its exception on. */
        private fun Any.send(name: String, vararg arguments: Any?): Any? = try {
            val method = javaClass.methods.first { it.name == name && it.parameterCount == arguments.size }
            method.apply { trySetAccessible() }.invoke(this, *arguments)
        } catch (failed: InvocationTargetException) {
            throw failed.targetException
        }
    }
}
